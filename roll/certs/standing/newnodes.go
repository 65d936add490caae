package standing

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"tidal/node/config"
	"tidal/node/kit/files"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// Generated describes a run of `tidal certs gen`.
type Generated struct {
	Plan     pki.Plan
	Report   pki.Report
	Named    []pki.Node // the nodes as the command line names them
	Wildcard string     // "" if the nodes have certificates without one
}

// NoteNextSteps prints the commands to run after `certs gen`, which start a new cluster or add nodes to an existing one.
func (s *Standing) NoteNextSteps(clusters Clusters, gen *Generated) {
	// A context without certificates cannot be used to query the cluster. But if it has the name
	// that --cluster gives, it still shows that the cluster exists.
	namesake, err := clusters.Selected()
	hasPlaintextContext := err == nil && namesake.CA == ""
	authorityExisted := gen.Report.Files[0].State == "kept"
	if hasPlaintextContext && authorityExisted && !s.HasCluster() {
		s.Target = namesake
	}

	added := s.newcomers(gen.Named, gen.Plan, gen.Report)
	extendsEarlierRun := len(added) > 0 && s.earlierNodes(added) > 0
	leavesShared := slices.ContainsFunc(gen.Named, func(n pki.Node) bool { return s.SupersedesShared(authority.NodeHolder(n.ID)) })

	switch {
	case s.Target.IsGeneric():
		// Only the installation of the files remains, and NoteWritten has already printed that step.
	case s.HasCluster() && len(gen.Named) == 0:
		s.Notes.Notef("note: cluster %s has a context, so new nodes join it; name each with --node ID=HOST", gen.Report.Cluster)
	case s.HasCluster() || extendsEarlierRun || leavesShared:
		s.noteJoins(added, gen.Plan, gen.Report.Cluster)
	default:
		s.noteFounding(gen)
	}
}

// NoteIssuedNodes prints the steps by which the new nodes of `certs issue` join a running cluster.
func (s *Standing) NoteIssuedNodes(plan pki.Plan, report pki.Report) {
	if s.Answered() && !s.runsOnKubernetes() {
		s.noteJoins(s.newcomers(plan.Nodes, plan, report), plan, report.Cluster)
	}
}

// noteFounding prints the commands that start a new cluster.
func (s *Standing) noteFounding(gen *Generated) {
	report := gen.Report
	named := gen.Named
	wildcard := []string{gen.Wildcard}
	if len(named) == 0 {
		named = []pki.Node{{ID: "a", Names: wildcard}, {ID: "b", Names: wildcard}, {ID: "c", Names: wildcard}}
		s.Notes.Notef("note: the hosts below are examples; for yours, repeat this command with --node ID=HOST for each, or with --node ID for this machine")
	}
	if report.Files[0].State == "kept" {
		s.Notes.Notef("note: the commands below create a cluster; if it runs already, give a new node --cluster-join MEMBER-URL and --node-advertise OWN-URL instead of --cluster-members")
	}

	var nodes []newNode
	var members, endpoints []string
	for i, n := range named {
		node := placeNode(n, i, gen.Plan, report.Dir)
		nodes = append(nodes, node)
		if i < config.MaxMembers {
			members = append(members, node.id+"="+node.url)
			endpoints = append(endpoints, node.url)
		}
	}

	someLocal := slices.ContainsFunc(nodes, func(n newNode) bool { return n.host == "" })
	someRemote := slices.ContainsFunc(nodes, func(n newNode) bool { return n.host != "" })
	if someLocal && someRemote {
		s.Notes.Notef("warning: other hosts cannot reach a node without a name; repeat this command with --node ID=HOST for each node, and --overwrite")
		return
	}
	if len(gen.Named) > 0 {
		rememberAddresses(report.Dir, nodes...)
	}

	join := "--cluster-join " + shelltext.Quote(strings.Join(endpoints, ",")) + " --node-advertise "
	for i, node := range nodes {
		entry := "--cluster-members " + shelltext.Quote(strings.Join(members, ","))
		if i >= config.MaxMembers {
			entry = join + shelltext.Quote(node.url)
		}
		s.Notes.Notef("next: %s", node.start(report.Cluster, entry))
	}

	admin := pki.ClientFiles(report.Dir, "admin")
	s.Notes.Notef("next: name the cluster on this machine:\n  tidal context add %s --endpoint %s --ca %s --cert %s --key %s",
		report.Cluster, shelltext.Quote(strings.Join(endpoints, ",")), shelltext.Quote(admin.CA), shelltext.Quote(admin.Cert), shelltext.Quote(admin.Key))
	if gen.Wildcard != "" && nodes[0].host != "" {
		later := placeNode(pki.Node{ID: "new", Names: wildcard}, 0, gen.Plan, report.Dir)
		s.Notes.Notef("later: a further host needs no new certificate; %s", later.start(report.Cluster, join+later.url))
	}
	s.Notes.Notef("note: for etcd, Patroni, NATS or Valkey instead, describe the cluster with `tidal context add NAME --profile SYSTEM`. %s. "+
		"Otherwise run `tidal certs renew --cluster %s --dir %s`",
		otherAuthorityAdvice, report.Cluster, shelltext.Quote(report.Dir))
}

// newcomers filters the nodes from the command line, and returns those that are not members of the
// cluster yet. If the cluster has not answered, it has to guess. A node then counts as new unless
// its address or certificate is known from an earlier run.
func (s *Standing) newcomers(named []pki.Node, plan pki.Plan, report pki.Report) []pki.Node {
	remembered := readAddresses(s.Dir)
	var added []pki.Node
	for i, n := range named {
		var isKnown bool
		switch {
		case s.Answered():
			isKnown = slices.ContainsFunc(s.Members, func(m *authority.Member) bool { return m.Node == n.ID })
		case remembered[n.ID] != "":
			isKnown = true
		case plan.SharedLeaf:
			node := placeNode(n, i, plan, s.Dir)
			repeatsFirstRun := len(remembered) == 0 && len(named) >= len(s.Target.Endpoints)
			isKnown = (node.host != "" || repeatsFirstRun) && slices.Contains(s.Target.Endpoints, node.url)
		default:
			isKnown = slices.ContainsFunc(report.Files, func(file pki.Result) bool {
				return file.Kind == "node" && file.Name == n.ID && (file.State == "kept" || s.ReplacesAnother(&file))
			})
		}
		if !isKnown {
			added = append(added, n)
		}
	}
	return added
}

// earlierNodes estimates from the directory how many nodes there were before this run, without
// asking the cluster.
func (s *Standing) earlierNodes(added []pki.Node) int {
	// The error is ignored, because this run has just used that folder.
	folders, _ := os.ReadDir(filepath.Join(s.Dir, "nodes"))
	folders = slices.DeleteFunc(folders, func(folder os.DirEntry) bool {
		return folder.Name() == pki.Shared || slices.ContainsFunc(added, func(n pki.Node) bool { return n.ID == folder.Name() })
	})
	return max(len(folders), len(readAddresses(s.Dir)))
}

// noteJoins prints the steps by which new nodes enter a cluster that exists.
func (s *Standing) noteJoins(added []pki.Node, plan pki.Plan, cluster string) {
	members := s.memberURLs()
	membersAreLocal := slices.ContainsFunc(members, isLoopbackURL)
	// A loopback address in a context may be the end of a tunnel to members on other hosts.
	mayBeTunnel := membersAreLocal && s.HasCluster() && !s.Answered()
	firstIndex := max(len(s.Members), s.earlierNodes(added))
	for _, n := range added {
		node := s.placeNewcomer(n, firstIndex, plan)
		switch {
		case s.Automatic():
			s.next("the cluster's certificates are automatic, so node "+n.ID+" joins with a token",
				"tidal certs token node "+shelltext.Quote(n.ID+"="+config.HostPort(node.url))+" "+authority.ClusterFlags(s.Target))
		case s.Answered() && node.host == "" && !membersAreLocal:
			s.Notes.Notef("warning: the members run on other hosts, and cannot reach a node without a name; repeat this command for %s=HOST alone, with --overwrite", n.ID)
		case node.host != "" && mayBeTunnel:
			s.noteJoin(node, cluster, []string{unknownMemberURL})
		case node.host != "" && membersAreLocal:
			s.Notes.Notef("warning: the members have loopback addresses, so node %s on %s cannot join them; for a new cluster, choose another --dir", n.ID, node.host)
		default:
			s.noteJoin(node, cluster, members[:min(len(members), config.MaxMembers)])
		}
	}
}

func (s *Standing) noteJoin(node newNode, cluster string, members []string) {
	flags := "--cluster-join " + shelltext.Quote(strings.Join(members, ",")) + " --node-advertise " + shelltext.Quote(node.url)
	s.Notes.Notef("next: %s", node.start(cluster, flags))
	rememberAddresses(s.Dir, node)
}

// unknownMemberURL is the placeholder that the operator must fill in if no member's address is known.
const unknownMemberURL = "MEMBER-URL"

// memberURLs returns the addresses at which a new node can reach the cluster. It takes them from
// the members if possible, then from the context, and then from addressesFile.
func (s *Standing) memberURLs() []string {
	var urls []string
	for _, m := range s.Members {
		if m.Address != "" {
			urls = append(urls, m.Address)
		}
	}
	if len(urls) == 0 {
		urls = s.Target.Endpoints
	}
	if len(urls) == 0 {
		urls = slices.Sorted(maps.Values(readAddresses(s.Dir)))
	}
	if len(urls) == 0 {
		return []string{unknownMemberURL}
	}
	return urls
}

func isLoopbackURL(url string) bool {
	return strings.Contains(url, "//127.") || strings.Contains(url, "//localhost:") || strings.Contains(url, "//[::1]")
}

// newNode is a node in the commands that `certs gen` prints.
type newNode struct {
	id, url, listen string
	host            string // "" on this machine
	files           pki.Files
}

// placeNewcomer chooses the address of a joining node. A node on this machine keeps the port from
// an earlier run, or else gets one that no other node has.
func (s *Standing) placeNewcomer(n pki.Node, index int, plan pki.Plan) newNode {
	remembered := readAddresses(s.Dir)
	node := placeNode(n, index, plan, s.Dir)
	if node.host == "" && isLoopbackURL(remembered[n.ID]) {
		node.url = remembered[n.ID]
		node.listen = shelltext.Quote(config.HostPort(node.url))
		return node
	}
	taken := slices.Concat(s.memberURLs(), s.Target.Endpoints, slices.Collect(maps.Values(remembered)))
	for node.host == "" && slices.Contains(taken, node.url) {
		index++
		node = placeNode(n, index, plan, s.Dir)
	}
	return node
}

// placeNode chooses a node's address for the printed commands. The host is the node's first name,
// with its id in place of a wildcard, so node a with *.example.com runs on a.example.com. A node on
// this machine gets the port config.DefaultPort+index.
func placeNode(n pki.Node, index int, plan pki.Plan, dir string) newNode {
	node := newNode{id: n.ID, files: pki.NodeFiles(dir, n.ID)}
	if plan.SharedLeaf {
		node.files = pki.NodeFiles(dir, pki.Shared)
	}
	if len(n.Names) == 0 || slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, n.Names[0]) {
		node.listen = fmt.Sprint("127.0.0.1:", config.DefaultPort+index)
		node.url = "https://" + node.listen
		return node
	}
	name, _ := pki.ParseName(n.Names[0]) // pki has already validated the name
	port := strconv.Itoa(config.DefaultPort)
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

// addressesFile is the file that remembers each node's URL from the printed instructions, so that a
// later run does not propose the same port again. If the nodes share a certificate, this file is
// the directory's only record of them. It is used only for those instructions, so a missing file is
// not an error.
const addressesFile = "addresses.json"

func readAddresses(dir string) map[string]string {
	var addresses map[string]string
	text, err := files.ReadLimited(filepath.Join(dir, addressesFile), config.MaxFile)
	if err != nil || json.Unmarshal(text, &addresses) != nil || addresses == nil {
		return map[string]string{}
	}
	return addresses
}

func rememberAddresses(dir string, nodes ...newNode) {
	addresses := readAddresses(dir)
	for _, node := range nodes {
		addresses[node.id] = node.url
	}
	if text, err := json.Marshal(addresses); err == nil {
		// The error is ignored, because the file is optional.
		_ = files.Replace(filepath.Join(dir, addressesFile), text, files.Private)
	}
}
