package certs

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/config"
	"tidal/node/kit/files"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// addressesFile is the file that remembers each node's URL from the printed instructions, so that a
// later run does not propose the same port again. If the nodes share a certificate, this file is
// the directory's only record of them. It is used only for those instructions, so a missing file is
// not an error.
const addressesFile = "addresses.json"

// unknownMemberURL is the placeholder that the operator must fill in if no member's address is known.
const unknownMemberURL = "MEMBER-URL"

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

// newcomers filters the nodes from the command line, and returns those that are not members of the
// cluster yet. If the cluster has not answered, it has to guess. A node then counts as new unless
// its address or certificate is known from an earlier run.
func (s *standing) newcomers(named []pki.Node, plan pki.Plan, report pki.Report) []pki.Node {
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
			repeatsFirstRun := len(remembered) == 0 && len(named) >= len(s.target.Endpoints)
			isKnown = (node.host != "" || repeatsFirstRun) && slices.Contains(s.target.Endpoints, node.url)
		default:
			isKnown = slices.ContainsFunc(report.Files, func(file pki.Result) bool {
				return file.Kind == "node" && file.Name == n.ID && (file.State == "kept" || s.replacesAnother(&file))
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
func (s *standing) earlierNodes(added []pki.Node) int {
	// The error is ignored, because this run has just used that folder.
	folders, _ := os.ReadDir(filepath.Join(s.Dir, "nodes"))
	folders = slices.DeleteFunc(folders, func(folder os.DirEntry) bool {
		return folder.Name() == pki.Shared || slices.ContainsFunc(added, func(n pki.Node) bool { return n.ID == folder.Name() })
	})
	return max(len(folders), len(readAddresses(s.Dir)))
}

// memberURLs returns the addresses at which a new node can reach the cluster. It takes them from
// the members if possible, then from the context, and then from addressesFile.
func (s *standing) memberURLs() []string {
	var urls []string
	for _, m := range s.Members {
		if m.Address != "" {
			urls = append(urls, m.Address)
		}
	}
	if len(urls) == 0 {
		urls = s.target.Endpoints
	}
	if len(urls) == 0 {
		urls = slices.Sorted(maps.Values(readAddresses(s.Dir)))
	}
	if len(urls) == 0 {
		return []string{unknownMemberURL}
	}
	return urls
}

// noteJoins prints the steps by which new nodes enter a cluster that exists.
func (s *standing) noteJoins(added []pki.Node, plan pki.Plan, cluster string) {
	members := s.memberURLs()
	membersAreLocal := slices.ContainsFunc(members, isLoopbackURL)
	// A loopback address in a context may be the end of a tunnel to members on other hosts.
	mayBeTunnel := membersAreLocal && s.hasCluster() && !s.Answered()
	firstIndex := max(len(s.Members), s.earlierNodes(added))
	for _, n := range added {
		node := s.placeNewcomer(n, firstIndex, plan)
		switch {
		case s.Automatic():
			s.next("the cluster's certificates are automatic, so node "+n.ID+" joins with a token",
				"tidal certs token node "+shelltext.Quote(n.ID+"="+config.HostPort(node.url))+" "+s.clusterFlags())
		case s.Answered() && node.host == "" && !membersAreLocal:
			s.notes.Notef("warning: the members run on other hosts, and cannot reach a node without a name; repeat this command for %s=HOST alone, with --overwrite", n.ID)
		case node.host != "" && mayBeTunnel:
			s.noteJoin(node, cluster, []string{unknownMemberURL})
		case node.host != "" && membersAreLocal:
			s.notes.Notef("warning: the members have loopback addresses, so node %s on %s cannot join them; for a new cluster, choose another --dir", n.ID, node.host)
		default:
			s.noteJoin(node, cluster, members[:min(len(members), config.MaxMembers)])
		}
	}
}

func (s *standing) noteJoin(node newNode, cluster string, members []string) {
	flags := "--cluster-join " + shelltext.Quote(strings.Join(members, ",")) + " --node-advertise " + shelltext.Quote(node.url)
	s.notes.Notef("next: %s", node.start(cluster, flags))
	rememberAddresses(s.Dir, node)
}

func isLoopbackURL(url string) bool {
	return strings.Contains(url, "//127.") || strings.Contains(url, "//localhost:") || strings.Contains(url, "//[::1]")
}

// placeNewcomer chooses the address of a joining node. A node on this machine keeps the port from
// an earlier run, or else gets one that no other node has.
func (s *standing) placeNewcomer(n pki.Node, index int, plan pki.Plan) newNode {
	remembered := readAddresses(s.Dir)
	node := placeNode(n, index, plan, s.Dir)
	if node.host == "" && isLoopbackURL(remembered[n.ID]) {
		node.url = remembered[n.ID]
		node.listen = shelltext.Quote(config.HostPort(node.url))
		return node
	}
	taken := slices.Concat(s.memberURLs(), s.target.Endpoints, slices.Collect(maps.Values(remembered)))
	for node.host == "" && slices.Contains(taken, node.url) {
		index++
		node = placeNode(n, index, plan, s.Dir)
	}
	return node
}
