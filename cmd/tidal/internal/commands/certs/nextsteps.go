package certs

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/config"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

const firstPort = 8433

// newNode is a node in the commands that `certs gen` prints.
type newNode struct {
	id, url, listen string
	host            string // "" on this machine
	files           pki.Files
}

// noteNextSteps prints the commands to run after `certs gen`, which start a new cluster or add
// nodes to an existing one.
func (a *app) noteNextSteps(c *cli.Context, opts *genOptions, s *standing, plan pki.Plan, r pki.Report) {
	if set := opts.statefulSet; set != "" {
		a.Notef("next: tidal certs export k8s %s-tls --dir %s --namespace %s | kubectl apply -f -", set, shelltext.Quote(r.Dir), opts.namespace)
		return
	}
	named, _ := parseNodes(opts.nodes.Value()) // genPlan has already validated them

	// A context without certificates cannot be used to query the cluster. But if it has the name
	// that --cluster gives, it still shows that the cluster exists.
	namesake, err := a.Target(c)
	hasPlaintextContext := err == nil && namesake.CA == ""
	authorityExisted := r.Files[0].State == "kept"
	if hasPlaintextContext && authorityExisted && !s.hasCluster() {
		s.target = namesake
	}

	added := s.newcomers(named, plan, r)
	extendsEarlierRun := len(added) > 0 && s.earlierNodes(added) > 0
	leavesShared := slices.ContainsFunc(named, func(n pki.Node) bool { return s.SupersedesShared(authority.NodeHolder(n.ID)) })

	switch {
	case s.isOtherSystem():
		// Only the installation of the files remains, and reportWritten has already printed that step.
	case s.hasCluster() && len(named) == 0:
		a.Notef("note: cluster %s has a context, so new nodes join it; name each with --node ID=HOST", r.Cluster)
	case s.hasCluster() || extendsEarlierRun || leavesShared:
		s.noteJoins(added, plan, r.Cluster)
	default:
		a.noteFounding(c, opts, named, plan, r)
	}
}

// noteFounding prints the commands that start a new cluster.
func (a *app) noteFounding(c *cli.Context, opts *genOptions, named []pki.Node, plan pki.Plan, r pki.Report) {
	wildcard := []string{opts.wildcard}
	if len(named) == 0 {
		named = []pki.Node{{ID: "a", Names: wildcard}, {ID: "b", Names: wildcard}, {ID: "c", Names: wildcard}}
		a.Notef("note: the hosts below are examples; for yours, repeat this command with --node ID=HOST for each, or with --node ID for this machine")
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

	someLocal := slices.ContainsFunc(nodes, func(n newNode) bool { return n.host == "" })
	someRemote := slices.ContainsFunc(nodes, func(n newNode) bool { return n.host != "" })
	if someLocal && someRemote {
		a.Notef("warning: other hosts cannot reach a node without a name; repeat this command with --node ID=HOST for each node, and --overwrite")
		return
	}
	if c.IsSet(flagNode) {
		rememberAddresses(r.Dir, nodes...)
	}

	join := "--cluster-join " + shelltext.Quote(strings.Join(endpoints, ",")) + " --node-advertise "
	for i, node := range nodes {
		entry := "--cluster-members " + shelltext.Quote(strings.Join(members, ","))
		if i >= config.MaxMembers {
			entry = join + shelltext.Quote(node.url)
		}
		a.Notef("next: %s", node.start(r.Cluster, entry))
	}

	admin := pki.ClientFiles(r.Dir, "admin")
	a.Notef("next: name the cluster on this machine:\n  tidal context add %s --endpoint %s --ca %s --cert %s --key %s",
		r.Cluster, shelltext.Quote(strings.Join(endpoints, ",")), shelltext.Quote(admin.CA), shelltext.Quote(admin.Cert), shelltext.Quote(admin.Key))
	if c.IsSet(flagWildcard) && nodes[0].host != "" {
		later := placeNode(pki.Node{ID: "new", Names: wildcard}, 0, plan, r.Dir)
		a.Notef("later: a further host needs no new certificate; %s", later.start(r.Cluster, join+later.url))
	}
	a.Notef("note: for etcd, Patroni, NATS or Valkey instead, describe the cluster with `tidal context add NAME --profile SYSTEM`. %s. "+
		"Otherwise run `tidal certs renew --cluster %s --dir %s`",
		otherAuthorityAdvice, r.Cluster, shelltext.Quote(r.Dir))
}

// placeNode chooses a node's address for the printed commands. The host is the node's first name,
// with its id in place of a wildcard, so node a with *.example.com runs on a.example.com. A node on
// this machine gets the port firstPort+index.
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
	name, _ := pki.ParseName(n.Names[0]) // pki has already validated the name
	port := strconv.Itoa(firstPort)
	address := net.JoinHostPort(strings.Replace(name.String(), "*", n.ID, 1), port)
	node.host = strings.TrimSuffix(address, ":"+port)
	node.listen = "0.0.0.0:" + port // Go listens on IPv6 too
	node.url = "https://" + address
	return node
}

// start returns the instructions for starting node n. entry holds the flags of `tidal serve` that
// make the node create or join the cluster.
func (n newNode) start(cluster, entry string) string {
	serve := fmt.Sprintf("tidal serve --node-id %s --node-data data-%[1]s --node-listen %s --cluster-name %s %s", n.id, n.listen, cluster, entry)
	ca := shelltext.Quote(n.files.CA)
	cert := shelltext.Quote(n.files.Cert)
	key := shelltext.Quote(n.files.Key)
	if n.host == "" {
		return fmt.Sprintf("start node %s in a terminal of its own:\n  %s --tls-ca %s --tls-cert %s --tls-key %s", n.id, serve, ca, cert, key)
	}
	return fmt.Sprintf("copy the files to %s, and start node %s there:\n  scp %s %s %s %s\n  %s --tls-ca bundle.crt --tls-cert tls.crt --tls-key tls.key",
		n.host, n.id, ca, cert, key, shelltext.Quote(n.host+":"), serve)
}
