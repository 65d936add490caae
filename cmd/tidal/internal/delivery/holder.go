package delivery

import (
	"context"
	_ "embed" // for node.sh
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

// holder gives access to the files of one certificate on one machine. A node with separate
// certificates for clients and peers has two holders, and a client has one on each of its machines.
type holder struct {
	generic.Certificate

	cluster *generic.Cluster
}

func holdersOf(cluster *generic.Cluster) []holder {
	var all []holder
	for _, certificate := range cluster.Config.Certificates() {
		all = append(all, holder{Certificate: certificate, cluster: cluster})
	}
	return all
}

func command(words ...string) string { return roll.Verbatim(words) }

// replacedFiles returns the names of the files that a delivery may replace. With tls.sign, the
// trusted authorities are only read.
func (h holder) replacedFiles() []string {
	if h.cluster.Config.HasSigner() {
		return slices.Concat(h.CertFiles, h.KeyFiles)
	}
	return slices.Concat(h.CertFiles, h.KeyFiles, h.CAFiles)
}

// run runs commands in the holder's folder, and returns their output. They stand in braces, so the
// shell runs none of them if the connection breaks while it reads the script.
func (h holder) run(ctx context.Context, commands ...string) (string, error) {
	names := strings.Join(h.replacedFiles(), " ")
	lines := slices.Concat(
		[]string{nodeFunctions, "{", "names=" + shell.Quote(names), command("cd", h.Dir), "heading begin"},
		commands,
		[]string{"heading end", "}\n"},
	)
	output, err := h.cluster.RunInstall(ctx, h.ID, strings.Join(lines, "\n"))
	if err != nil {
		return "", err
	}

	output, hasEnded := strings.CutSuffix(output, "\ntidal:end\n")
	if !hasEnded {
		return "", fmt.Errorf("tls.install did not run its script for %s: it must start a shell that reads stdin", h)
	}
	_, output, isComplete := strings.Cut(output, "tidal:begin\n")
	if !isComplete {
		return "", fmt.Errorf("the certificates of %s in %s have more than 64 KiB", h, h.Dir)
	}
	return output, nil
}

// install replaces the files in one step. Those that want lacks keep their content.
func (h holder) install(ctx context.Context, want wantedFiles) error {
	commands := []string{"begin"}
	put := func(names []string, mode string, content []byte) {
		if len(content) == 0 {
			return
		}
		for _, name := range names {
			commands = append(commands, command("put", name, h.Owner, mode, string(content)))
		}
	}

	publicMode := "0644"
	if h.Mode == "" {
		publicMode = ""
	}
	put(h.KeyFiles, h.Mode, want.key)
	put(h.CertFiles, publicMode, certrules.EncodePEM(want.chain...))
	put(h.CAFiles, publicMode, certrules.EncodePEM(want.bundle...))

	_, err := h.run(ctx, append(commands, "use_copy current")...)
	return err
}

// confirm deletes the former version of the files.
func (h holder) confirm(ctx context.Context) error {
	_, err := h.run(ctx, "confirm")
	return err
}

// restore puts the former version of the files back, unless the present one is confirmed.
func (h holder) restore(ctx context.Context) error {
	_, err := h.run(ctx, "restore")
	return err
}

// reload does nothing if the recipe has no way to make the holder read its files.
func (h holder) reload(ctx context.Context) error {
	if !h.CanReload {
		return nil
	}
	return h.cluster.RunReload(ctx, h.ID)
}
