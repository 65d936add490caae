package provision

import (
	_ "embed" // for the script
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"tidal/examples"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
	"tidal/pki"
	"tidal/pki/certrules"
)

//go:embed install.sh
var installScript string

// The files of a host folder that commands name.
const (
	HostConfig    = "tidal.toml"
	HostInstaller = "install"
)

// hostsFolder has the host folders of a directory of certificates.
const hostsFolder = "hosts"

// writableTLSFolder is where install.sh puts the certificates. tidal.service lets the node write there.
const writableTLSFolder = configFolder + "/tls"

// InstalledCertificate is the path of the certificate on a machine that has installed its folder.
const InstalledCertificate = writableTLSFolder + "/" + certrules.CertFile

// HostFolder is the folder with all that a node needs, for an operator who takes it to the node's machine. It lies in a
// directory of certificates.
type HostFolder struct {
	Dir  string // of the certificates
	Node string
}

// HostFolders returns the folders in dir that are for other machines.
func HostFolders(dir string) []HostFolder {
	entries, _ := os.ReadDir(filepath.Join(dir, hostsFolder)) // A directory need not have any.

	var folders []HostFolder
	for _, entry := range entries {
		folder := HostFolder{Dir: dir, Node: entry.Name()}
		if files.IsFile(folder.Path(HostInstaller)) {
			folders = append(folders, folder)
		}
	}
	return folders
}

// Path returns the path of a file in the folder, or with "" that of the folder.
func (f HostFolder) Path(name string) string { return filepath.Join(f.Dir, hostsFolder, f.Node, name) }

// WriteForHost writes the folder of a node that runs under systemd, on the machine hostName. It keeps the settings that
// the operator has added to an earlier configuration.
func (f HostFolder) WriteForHost(hostName string, cluster config.Cluster, certificates pki.Files) error {
	c, err := f.nodeConfig(hostName, cluster)
	if err != nil {
		return err
	}
	c.TLS = config.TLS{
		CA:   writableTLSFolder + "/" + certrules.BundleFile,
		Cert: InstalledCertificate,
		Key:  writableTLSFolder + "/" + certrules.KeyFile,
	}
	if strings.Contains(hostName, ":") {
		c.Node.Listen = net.JoinHostPort("::", Port)
	}
	if !files.IsFile(f.Path(HostInstaller)) {
		c.Node.Data = dataFolder // An earlier configuration was for this machine.
	}

	err = f.write(map[string]string{
		HostConfig:      config.NodeFileText(&c),
		HostInstaller:   installScript,
		"tidal.service": examples.NodeService,
		"tidal.socket":  examples.NodeSocket,
	})
	if err != nil {
		return err
	}
	return f.Link(certificates)
}

// WriteForThisMachine writes only a configuration, for a node at a loopback URL. The node reads its certificates
// where they are. Its data goes to the working directory, because people copy a directory of certificates.
func (f HostFolder) WriteForThisMachine(url string, cluster config.Cluster, certificates pki.Files) error {
	c, err := f.nodeConfig("127.0.0.1", cluster)
	if err != nil {
		return err
	}
	c.Node.Listen = config.HostPort(url)
	c.Node.Advertise = url
	c.TLS = config.TLS{CA: f.relative(certificates.CA), Cert: f.relative(certificates.Cert), Key: f.relative(certificates.Key)}

	if c.Node.Data == dataFolder {
		if c.Node.Data, err = filepath.Abs("data-" + f.Node); err != nil {
			return err
		}
	}
	_ = os.Remove(f.Path(HostInstaller)) // There is one only if an earlier run has put the node on another machine.
	return f.write(map[string]string{HostConfig: config.NodeFileText(&c)})
}

// nodeConfig returns the configuration that Create would give a machine with the folder's present file.
func (f HostFolder) nodeConfig(hostName string, cluster config.Cluster) (config.Config, error) {
	h := &host{id: f.Node, names: []string{hostName}}

	text, err := usertext.ReadFile(f.Path(HostConfig), config.MaxFile)
	if err == nil {
		err = toml.Unmarshal(text, &h.found.config)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		err = fault.WithCode(fault.Config, fmt.Errorf("%s: %w", f.Path(HostConfig), err))
		return config.Config{}, fault.WithHint(err, "correct or delete that file")
	}

	c := h.nodeConfig(cluster.Name, config.TLS{})
	c.Cluster = cluster
	return c, nil
}

func (f HostFolder) write(contents map[string]string) error {
	for name, text := range contents {
		if err := files.Replace(f.Path(name), []byte(text), files.Public); err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("write the folder of node %s: %w", f.Node, err))
		}
	}
	return nil
}

// relative returns the way from the folder to a file of its directory, which stays right if that directory moves.
func (f HostFolder) relative(path string) string {
	way, _ := filepath.Rel(f.Path(""), path) // Both paths begin with f.Dir.
	return way
}

// HasLinks reports whether the folder's certificate is a link. Copying a directory can turn links into files.
func (f HostFolder) HasLinks() bool {
	_, err := os.Readlink(f.Path(certrules.CertFile))
	return err == nil
}

// Link gives the folder its certificates as symbolic links, which no renewal or rotation can outdate. Where links are not
// allowed, as for most users of Windows, it makes copies.
func (f HostFolder) Link(certificates pki.Files) error {
	for _, source := range []string{certificates.CA, certificates.Cert, certificates.Key} {
		if err := f.linkOrCopy(source); err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("give the folder of node %s its certificates: %w", f.Node, err))
		}
	}
	return nil
}

func (f HostFolder) linkOrCopy(source string) error {
	path := f.Path(filepath.Base(source))
	if target, _ := os.Readlink(path); target == f.relative(source) {
		return nil
	}

	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if os.Symlink(f.relative(source), path) == nil {
		return nil
	}

	content, err := os.ReadFile(source)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // The key was made on its machine, or has been moved there.
	}
	if err != nil {
		return err
	}
	return files.Replace(path, content, files.Private)
}
