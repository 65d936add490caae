package certs

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/config"
	"tidal/pki"
)

const firstPort = 8433

// newNode is a node in the commands that `certs gen` prints.
type newNode struct {
	id, url, listen string
	host            string // "" on this machine
	files           pki.Files
}

// noteNextSteps prints the commands that lead from the certificates to a context.
func (a *app) noteNextSteps(c *cli.Context, plan pki.Plan, r pki.Report) {
	if set := c.String("statefulset"); set != "" {
		a.Notef("next: tidal certs export k8s %s-tls --dir %s --namespace %s | kubectl apply -f -", set, shell.Quote(r.Dir), c.String("namespace"))
		return
	}
	named, _ := parseNodes(c.StringSlice("node")) // the plan was made from them
	wildcard := []string{c.String("wildcard")}
	if endpoints := a.knownEndpoints(r.Cluster); plan.SharedLeaf && r.Files[0].State == "kept" && endpoints != "" {
		a.noteSharedJoins(named, endpoints, plan, r)
		return
	}
	if len(named) == 0 {
		named = []pki.Node{{ID: "a", Names: wildcard}, {ID: "b", Names: wildcard}, {ID: "c", Names: wildcard}}
		a.Notef("note: the hosts below are examples; for yours, repeat this command with --node ID=HOST for each, or with --node ID for this machine")
	}
	if a.noteJoins(named, plan, r) {
		return
	}
	if r.Files[0].State == "kept" {
		a.Notef("note: the commands below create a cluster; if it runs already, give a new node --cluster-join MEMBER-URL and --node-advertise OWN-URL instead of --cluster-members")
	}
	var nodes []newNode
	var members, endpoints []string
	for i, n := range named {
		node := placeNode(n, i, plan, r.Dir)
		nodes = append(nodes, node)
		if i < config.MaxMembers {
			members = append(members, node.id+"="+node.url)
			endpoints = append(endpoints, node.url)
		}
	}
	if slices.ContainsFunc(nodes, func(n newNode) bool { return (n.host == "") != (nodes[0].host == "") }) {
		a.Notef("warning: other hosts cannot reach a node without a name; repeat this command with --node ID=HOST for each node, and --overwrite")
		return
	}
	join := "--cluster-join " + shell.Quote(strings.Join(endpoints, ",")) + " --node-advertise "
	for i, node := range nodes {
		entry := "--cluster-members " + shell.Quote(strings.Join(members, ","))
		if i >= config.MaxMembers {
			entry = join + shell.Quote(node.url)
		}
		a.Notef("next: %s", node.start(r.Cluster, entry))
	}
	admin := pki.ClientFiles(r.Dir, "admin")
	a.Notef("next: name the cluster on this machine:\n  tidal context add %s --endpoint %s --ca %s --cert %s --key %s",
		r.Cluster, shell.Quote(strings.Join(endpoints, ",")), shell.Quote(admin.CA), shell.Quote(admin.Cert), shell.Quote(admin.Key))
	if c.IsSet("wildcard") && nodes[0].host != "" {
		later := placeNode(pki.Node{ID: "new", Names: wildcard}, 0, plan, r.Dir)
		a.Notef("later: a further host needs no new certificate; %s", later.start(r.Cluster, join+later.url))
	}
}

// knownEndpoints returns those of the context that has the name of a cluster, separated by commas, or "".
func (a *app) knownEndpoints(cluster string) string {
	path, _ := a.ContextsPath() // without contexts, the cluster counts as new
	file, _ := shell.ReadContexts(path)
	return strings.Join(file.Clusters[cluster].Endpoints, ",")
}

// noteSharedJoins prints the steps by which nodes with the shared certificate join a cluster that exists.
func (a *app) noteSharedJoins(named []pki.Node, endpoints string, plan pki.Plan, r pki.Report) {
	a.Notef("note: cluster %s has a context, so new nodes join it; name each with --node ID=HOST", r.Cluster)
	for i, n := range named {
		node := placeNode(n, strings.Count(endpoints, ",")+1+i, plan, r.Dir)
		if !strings.Contains(endpoints, node.url) {
			a.Notef("next: %s", node.start(r.Cluster, "--cluster-join "+shell.Quote(endpoints)+" --node-advertise "+shell.Quote(node.url)))
		}
	}
}

// noteJoins prints the steps for the nodes that a run has added to those of an earlier run, and reports whether there are any.
func (a *app) noteJoins(named []pki.Node, plan pki.Plan, r pki.Report) bool {
	added := slices.DeleteFunc(slices.Clone(named), func(n pki.Node) bool {
		return !slices.ContainsFunc(r.Files, func(f pki.Result) bool { return f.Kind == "node" && f.Name == n.ID && f.State == "made" })
	})
	all, _ := os.ReadDir(filepath.Join(r.Dir, "nodes")) // the run has written there
	earlier := len(all) - len(added)
	if plan.Overwrite || len(added) == 0 || earlier <= 0 {
		return false
	}
	for i, n := range added {
		node := placeNode(n, earlier+i, plan, r.Dir)
		a.Notef("next: with the address of a running member, %s", node.start(r.Cluster, "--cluster-join MEMBER-URL --node-advertise "+shell.Quote(node.url)))
	}
	return true
}

// placeNode puts a node on the host of its first name, in which its id replaces a wildcard. Nodes on this machine get
// ports by their index.
func placeNode(n pki.Node, index int, plan pki.Plan, dir string) newNode {
	node := newNode{id: n.ID, files: pki.NodeFiles(dir, n.ID)}
	if plan.SharedLeaf {
		node.files = pki.NodeFiles(dir, pki.Shared)
	}
	if len(n.Names) == 0 || slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, n.Names[0]) {
		node.listen = fmt.Sprint("127.0.0.1:", firstPort+index)
		node.url = "https://" + node.listen
		return node
	}
	name, _ := pki.ParseName(n.Names[0]) // the certificate has it
	port := strconv.Itoa(firstPort)
	address := net.JoinHostPort(strings.Replace(name.String(), "*", n.ID, 1), port)
	node.host = strings.TrimSuffix(address, ":"+port)
	node.listen = "0.0.0.0:" + port // Go listens on IPv6 too
	node.url = "https://" + address
	return node
}

// start returns the steps that start the node. entry has the flags by which it enters the cluster.
func (n newNode) start(cluster, entry string) string {
	serve := fmt.Sprintf("tidal serve --node-id %s --node-data data-%[1]s --node-listen %s --cluster-name %s %s", n.id, n.listen, cluster, entry)
	ca := shell.Quote(n.files.CA)
	cert := shell.Quote(n.files.Cert)
	key := shell.Quote(n.files.Key)
	if n.host == "" {
		return fmt.Sprintf("start node %s in a terminal of its own:\n  %s --tls-ca %s --tls-cert %s --tls-key %s", n.id, serve, ca, cert, key)
	}
	return fmt.Sprintf("copy the files to %s, and start node %s there:\n  scp %s %s %s %s\n  %s --tls-ca bundle.crt --tls-cert tls.crt --tls-key tls.key",
		n.host, n.id, ca, cert, key, shell.Quote(n.host+":"), serve)
}
