package standing

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/config"
	"tidal/node/kit/files"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/provision"
)

// Generated describes a run of `tidal certs gen`.
type Generated struct {
	Plan      pki.Plan
	Report    pki.Report
	Named     []pki.Node // the nodes as the command line names them
	Wildcards []string
}

// PrepareGenerated writes a folder for each new node of `certs gen`, and prints the commands that start those nodes. They
// form a new cluster, or join an existing one.
func (s *Standing) PrepareGenerated(clusters Clusters, gen *Generated) error {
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
		return s.prepareJoins(added, gen.Plan, gen.Report.Cluster)
	default:
		return s.prepareFounding(gen)
	}
	return nil
}

// PrepareIssued does the same for the new nodes of `certs issue`, if they have a running cluster to join.
func (s *Standing) PrepareIssued(plan pki.Plan, report pki.Report) error {
	if !s.Answered() || s.runsOnKubernetes() {
		return nil
	}
	return s.prepareJoins(s.newcomers(plan.Nodes, plan, report), plan, report.Cluster)
}

// prepareFounding prepares the nodes of a new cluster.
func (s *Standing) prepareFounding(gen *Generated) error {
	report := gen.Report
	named := gen.Named
	if len(named) == 0 {
		named = usualNodes(gen.Wildcards)
	}

	var nodes []newNode
	var endpoints []string
	founders := map[string]string{}
	for i, n := range named {
		node := placeNode(n, i, gen.Plan, s.Dir)
		nodes = append(nodes, node)
		if i < config.MaxMembers { // The nodes that the list lacks join the founders.
			founders[node.id] = node.url
			endpoints = append(endpoints, node.url)
		}
	}

	someLocal := slices.ContainsFunc(nodes, func(n newNode) bool { return n.host == "" })
	someRemote := slices.ContainsFunc(nodes, func(n newNode) bool { return n.host != "" })
	if someLocal && someRemote {
		s.Notes.Notef("warning: other hosts cannot reach a node without a name; repeat this command with --node ID=HOST for each node, and --overwrite")
		return nil
	}

	if len(gen.Named) == 0 {
		s.Notes.Notef("note: if your hosts have other names than those below, repeat this command with --node ID=HOST for each")
	} else {
		rememberAddresses(s.Dir, nodes...)
	}
	if report.Files[0].State == "kept" {
		s.Notes.Notef("note: the steps below create a cluster; if it runs already, take only the last one, with the addresses of its members, and repeat this command")
	}

	if err := s.prepareNodes(nodes, config.Cluster{Name: report.Cluster, Members: founders}); err != nil {
		return err
	}

	admin := pki.ClientFiles(report.Dir, "admin")
	s.next("name the cluster on this machine", fmt.Sprintf("tidal context add %s --endpoint %s \\\n    --ca %s --cert %s --key %s",
		report.Cluster, shelltext.Quote(strings.Join(endpoints, ",")), shelltext.Quote(admin.CA), shelltext.Quote(admin.Cert), shelltext.Quote(admin.Key)))
	if len(gen.Wildcards) == 0 {
		s.Notes.Notef("note: for etcd, Patroni, NATS or Valkey, skip these steps, and see docs/systems/reference/certificates.md#begin-with-tidals-authority")
	}
	return nil
}

// usualNodes returns the nodes a, b and c, which take the domains of the wildcards in turn.
func usualNodes(wildcards []string) []pki.Node {
	var nodes []pki.Node
	for i, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, pki.Node{ID: id, Names: []string{wildcards[i%len(wildcards)]}})
	}
	return nodes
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

// prepareJoins prepares the nodes that are to enter an existing cluster.
func (s *Standing) prepareJoins(added []pki.Node, plan pki.Plan, cluster string) error {
	members := s.memberURLs()
	membersAreLocal := slices.ContainsFunc(members, isLoopbackURL)
	// A loopback address in a context may be the end of a tunnel to members on other hosts.
	mayBeTunnel := membersAreLocal && s.HasCluster() && !s.Answered()
	firstIndex := max(len(s.Members), s.earlierNodes(added))

	for _, n := range added {
		var err error
		node := s.placeNewcomer(n, firstIndex, plan)
		switch {
		case s.Automatic():
			s.next("the cluster's certificates are automatic, so node "+n.ID+" joins with a token",
				"tidal certs token node "+shelltext.Quote(n.ID+"="+config.HostPort(node.url))+" "+authority.ClusterFlags(s.Target))
		case s.Answered() && node.host == "" && !membersAreLocal:
			s.Notes.Notef("warning: the members run on other hosts, and cannot reach a node without a name; repeat this command for %s=HOST alone, with --overwrite", n.ID)
		case node.host != "" && mayBeTunnel:
			err = s.prepareJoin(node, cluster, []string{unknownMemberURL})
		case node.host != "" && membersAreLocal:
			s.Notes.Notef("warning: the members have loopback addresses, so node %s on %s cannot join them; for a new cluster, choose another --dir", n.ID, node.host)
		default:
			err = s.prepareJoin(node, cluster, members[:min(len(members), config.MaxMembers)])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Standing) prepareJoin(node newNode, cluster string, members []string) error {
	if slices.Contains(members, unknownMemberURL) {
		s.Notes.Notef("next: in %s, replace %s by the URL of a running member", s.hostFolder(node).Path(provision.HostConfig), unknownMemberURL)
	}
	rememberAddresses(s.Dir, node)
	return s.prepareNodes([]newNode{node}, config.Cluster{Name: cluster, Join: members})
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
	id, url string
	host    string // "" on this machine
	files   pki.Files
}

// placeNewcomer chooses the address of a joining node. A node on this machine keeps the port from
// an earlier run, or else gets one that no other node has.
func (s *Standing) placeNewcomer(n pki.Node, index int, plan pki.Plan) newNode {
	remembered := readAddresses(s.Dir)
	node := placeNode(n, index, plan, s.Dir)
	if node.host == "" && isLoopbackURL(remembered[n.ID]) {
		node.url = remembered[n.ID]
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
		node.url = fmt.Sprint("https://127.0.0.1:", config.DefaultPort+index)
		return node
	}
	name, _ := pki.ParseName(n.Names[0]) // pki has already validated the name
	node.host = strings.Replace(name.String(), "*", n.ID, 1)
	node.url = "https://" + net.JoinHostPort(node.host, provision.Port)
	return node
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
