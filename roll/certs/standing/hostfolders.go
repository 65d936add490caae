package standing

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/provision"
)

func (s *Standing) hostFolder(node newNode) provision.HostFolder {
	return provision.HostFolder{Dir: s.Dir, Node: node.id}
}

// prepareNodes writes the folders of new nodes, and prints the commands that start them.
func (s *Standing) prepareNodes(nodes []newNode, cluster config.Cluster) error {
	var installs []string
	for _, node := range nodes {
		folder := s.hostFolder(node)
		if node.host == "" {
			if err := folder.WriteForThisMachine(node.url, cluster, node.files); err != nil {
				return err
			}
			s.next("start node "+node.id+" in a terminal of its own", "tidal serve --config "+shelltext.Quote(folder.Path(provision.HostConfig)))
			continue
		}

		if err := folder.WriteForHost(node.host, cluster, node.files); err != nil {
			return err
		}
		installs = append(installs, installCommand(folder, node.host))
	}
	if len(installs) == 0 {
		return nil
	}

	purpose := "put tidal on each host, as its package or as /usr/bin/tidal; then copy the host's folder, and start its node"
	if len(cluster.Join) > 0 {
		purpose = "put tidal on the new host, as its package or as /usr/bin/tidal; then start its node, which joins cluster " + cluster.Name
	}
	s.next(purpose, strings.Join(installs, "\n  "))
	return nil
}

// installCommand returns the line that copies a folder to its host, and starts the node there.
func installCommand(folder provision.HostFolder, host string) string {
	destination := host + ":"
	if strings.Contains(host, ":") { // scp needs brackets around an IPv6 address, and ssh refuses them.
		destination = "[" + host + "]:"
	}
	return fmt.Sprintf("scp -r %s %s && ssh -n %s sudo sh %s/%s",
		shelltext.Quote(folder.Path("")), shelltext.Quote(destination), shelltext.Quote(host), folder.Node, provision.HostInstaller)
}

// reinstallCommand returns the line that gives a member the present files of its folder, or "" if it was not installed from
// one. A copy by hand would leave files that belong to root, which the node could not renew.
func (s *Standing) reinstallCommand(m *authority.Member) string {
	folder := provision.HostFolder{Dir: s.Dir, Node: m.Node}
	isFromFolder := slices.ContainsFunc(m.Certificates.Configured, func(file api.ConfiguredFile) bool { return file.Path == provision.InstalledCertificate })
	host, _, err := net.SplitHostPort(config.HostPort(m.Address))

	if err != nil || !isFromFolder || !slices.Contains(provision.HostFolders(s.Dir), folder) {
		return ""
	}
	return installCommand(folder, host)
}

// RefreshHostFolders follows a change in the directory dir. Links need that only if their node has left the shared
// certificate, but a folder that has copies in their place needs it after every change.
func RefreshHostFolders(notes phrase.Notes, dir string) {
	folders := provision.HostFolders(dir)
	if len(folders) == 0 {
		return
	}
	inventory, err := authority.ReadInventory(dir)
	if err != nil {
		notes.Notef("warning: the hosts' folders in %s may have outdated certificates: %v", dir, err)
		return
	}
	hasShared := inventory.Current(authority.NodeHolder(pki.Shared)).Serial != ""

	for _, folder := range folders {
		hasLeftShared := inventory.SupersedesShared(authority.NodeHolder(folder.Node))
		if folder.HasLinks() && !hasLeftShared {
			continue
		}

		certificates := pki.NodeFiles(dir, folder.Node)
		if hasShared && !hasLeftShared {
			certificates = pki.NodeFiles(dir, pki.Shared)
		}
		if err = folder.Link(certificates); err != nil {
			notes.Notef("warning: %s may have outdated certificates: %v", folder.Path(""), err)
		}
	}
}
