package delivery

import (
	"context"
	"crypto/x509"
	_ "embed" // for node.sh
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/unstable/certrules"
	"tidal/roll"
	"tidal/roll/generic"
)

//go:embed node.sh
var nodeFunctions string

// node is a node of the other system, with the access to its files and its addresses.
type node struct {
	generic.NodeTLS

	cluster *generic.Cluster
}

func nodesOf(cluster *generic.Cluster) []node {
	var all []node
	for _, settings := range cluster.Config.TLS() {
		all = append(all, node{NodeTLS: settings, cluster: cluster})
	}
	return all
}

func command(words ...string) string { return roll.Verbatim(words) }

// run runs commands in the node's folder, and returns their output. They stand in braces, so the
// shell runs none of them if the connection breaks while it reads the script.
func (n node) run(ctx context.Context, commands ...string) (string, error) {
	names := strings.Join(slices.Concat(n.CertFiles, n.KeyFiles, n.CAFiles), " ")
	lines := slices.Concat(
		[]string{nodeFunctions, "{", "names=" + shell.Quote(names), command("cd", n.Dir), `printf 'tidal:%s\n' begin`},
		commands,
		[]string{`printf '\ntidal:%s\n' end`, "}\n"},
	)
	output, err := n.cluster.RunInstall(ctx, n.Node, strings.Join(lines, "\n"))
	if err != nil {
		return "", err
	}
	output, hasEnded := strings.CutSuffix(output, "\ntidal:end\n")
	if !hasEnded {
		return "", fmt.Errorf("tls.install did not run its script for node %s: it must start a shell that reads stdin", n.Node)
	}
	_, output, isComplete := strings.Cut(output, "tidal:begin\n")
	if !isComplete {
		return "", fmt.Errorf("the certificates in %s on node %s have more than 64 KiB", n.Dir, n.Node)
	}
	return output, nil
}

// installedFiles holds the public part of a node's files.
type installedFiles struct {
	leaves  []*x509.Certificate   // There is one for each of tls.cert_files.
	bundles [][]*x509.Certificate // There is one for each of tls.ca_files.
	// previous has the bundles from before an unconfirmed installation. The node may still use them.
	previous [][]*x509.Certificate
}

func (f installedFiles) isUnconfirmed() bool { return len(f.previous) > 0 }

func (f installedFiles) hasLeaf(want *x509.Certificate) bool {
	return !slices.ContainsFunc(f.leaves, func(leaf *x509.Certificate) bool { return !leaf.Equal(want) })
}

func (n node) readFiles(ctx context.Context) (installedFiles, error) {
	commands := []string{"check_files"}
	for _, name := range n.CertFiles {
		commands = append(commands, command("show", "leaf", name))
	}
	for _, name := range n.CAFiles {
		commands = append(commands, command("show", "bundle", name), command("show_previous", name))
	}
	output, err := n.run(ctx, commands...)
	if err != nil {
		return installedFiles{}, err
	}
	installed, err := parseInstalled(output)
	if err != nil {
		return installed, fmt.Errorf("read the files in %s on node %s: %w", n.Dir, n.Node, err)
	}
	return installed, nil
}

// parseInstalled reads the output of the function show in node.sh.
func parseInstalled(output string) (installedFiles, error) {
	var installed installedFiles
	for _, section := range strings.Split(output, "\ntidal:")[1:] {
		kind, text, _ := strings.Cut(section, "\n")
		certificates, err := parseCertificates([]byte(text))
		if err != nil {
			return installedFiles{}, err
		}
		switch kind {
		case "leaf":
			installed.leaves = append(installed.leaves, certificates[0])
		case "bundle":
			installed.bundles = append(installed.bundles, certificates)
		case "previous":
			installed.previous = append(installed.previous, certificates)
		}
	}
	if len(installed.leaves) == 0 || len(installed.bundles) == 0 {
		return installedFiles{}, errors.New("the answer is incomplete")
	}
	return installed, nil
}

// install replaces the node's files in one step. Those that want lacks keep their content.
func (n node) install(ctx context.Context, want wantedFiles) error {
	commands := []string{"begin"}
	put := func(names []string, mode string, content []byte) {
		if len(content) == 0 {
			return
		}
		for _, name := range names {
			commands = append(commands, command("put", name, n.Owner, mode, string(content)))
		}
	}
	put(n.KeyFiles, n.Mode, want.key)
	put(n.CertFiles, "0644", certrules.EncodePEM(want.chain...))
	put(n.CAFiles, "0644", certrules.EncodePEM(want.bundle...))
	_, err := n.run(ctx, append(commands, "use_copy")...)
	return err
}
