package delivery

import (
	"context"
	"crypto/x509"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/shelltext"
	"tidal/pki/certrules"
	"tidal/roll/recipe"
)

//go:embed node.sh
var nodeFunctions string

// holder gives access to the files of one certificate on one machine. A node with separate
// certificates for clients and peers has two holders, and a client has one on each of its machines.
type holder struct {
	recipe.Certificate

	cluster *recipe.Cluster
}

func holdersOf(cluster *recipe.Cluster) []holder {
	var all []holder
	for _, certificate := range cluster.Config.Certificates() {
		all = append(all, holder{Certificate: certificate, cluster: cluster})
	}
	return all
}

func command(words ...string) string { return shelltext.Join(words) }

// ownFiles returns the names of the files that a delivery may have replaced. With tls.sign, the trusted
// authorities are only read.
func (h holder) ownFiles() []string {
	if h.cluster.Config.HasSigner() {
		return slices.Concat(h.CertFiles, h.KeyFiles)
	}
	return slices.Concat(h.CertFiles, h.KeyFiles, h.CAFiles)
}

// replacedFiles returns the names of those that the next delivery may replace.
func (h holder) replacedFiles() []string {
	if h.KeepsKey {
		return h.CertFiles
	}
	return h.ownFiles()
}

func (h holder) isOfSameTable(other holder) bool {
	return h.Name == other.Name && h.IsClient() == other.IsClient()
}

// sharesAllFilesWith reports whether two nodes on one machine use one certificate, as those of Valkey often do.
// The first of them to be rolled gets the files, and the other only a reload.
func (h holder) sharesAllFilesWith(other holder) bool {
	hasSameFiles := slices.Equal(h.placesOf(h.ownFiles()), other.placesOf(other.ownFiles()))
	return h.cluster.Config.HasSigner() && h.Node != other.Node && h.isOfSameTable(other) && hasSameFiles
}

// filesError is a problem of a holder's files, on a machine that has answered.
type filesError struct {
	holder  holder
	problem string
}

func (e *filesError) Error() string {
	return fmt.Sprintf("the files of %s are unusable: %s", e.holder, e.problem)
}

// run runs commands in the holder's folder, and returns their output. They stand in braces, so the
// shell runs none of them if the connection breaks while it reads the script.
func (h holder) run(ctx context.Context, commands ...string) (string, error) {
	names := strings.Join(h.ownFiles(), " ")
	lines := slices.Concat(
		[]string{nodeFunctions, "{", "names=" + shelltext.Quote(names), "heading begin", command("enter", h.Dir)},
		commands,
		[]string{"heading end", "}\n"},
	)
	output, err := h.cluster.RunInstall(ctx, h.ID, strings.Join(lines, "\n"))
	if err != nil {
		return "", err
	}

	// The login shell and sudo may print greetings and warnings, both before the script and after it.
	output, _, hasEnded := strings.Cut(output, "\ntidal:end\n")
	if !hasEnded {
		return "", fmt.Errorf("tls.install did not run its script for %s: it must start a shell that reads stdin", h)
	}
	_, output, isComplete := strings.Cut(output, "\ntidal:begin\n")
	if !isComplete {
		return "", fmt.Errorf("the certificates of %s in %s have more than 8 MiB", h, h.Dir)
	}
	if _, problem, hasFailed := strings.Cut(output, "\ntidal:failure\n"); hasFailed {
		return "", &filesError{holder: h, problem: strings.TrimSpace(problem)}
	}
	return output, nil
}

// install replaces the files in one step. Those that want lacks keep their content.
func (i *inspection) install(ctx context.Context, want wantedFiles) error {
	begin := []string{"begin"}
	var puts []string
	put := func(name, mode string, content []byte) {
		if len(content) > 0 {
			begin = append(begin, name)
			puts = append(puts, command("put", name, i.Owner, mode, string(content)))
		}
	}

	publicMode := "0644"
	if i.Mode == "" {
		publicMode = ""
	}
	for _, name := range i.KeyFiles {
		put(name, i.Mode, want.key)
	}
	for at, name := range i.CertFiles {
		if want.chain != nil {
			put(name, publicMode, certrules.EncodePEM(i.chainForFile(at, want.chain)...))
		}
	}
	for at, name := range i.CAFiles {
		if i.replacesBundle(at, want.bundle) {
			put(name, publicMode, certrules.EncodePEM(want.bundle...))
		}
	}

	_, err := i.run(ctx, slices.Concat([]string{command(begin...)}, puts, []string{"commit"})...)
	return err
}

// replacesBundle reports whether a delivery writes the one of tls.ca_files with that index. A file that has the
// wanted authorities already keeps whatever else it has, such as a revocation list.
func (i *inspection) replacesBundle(at int, wanted []*x509.Certificate) bool {
	if wanted == nil {
		return false
	}
	_, hasMore := i.installed.unreadBlocks[i.CAFiles[at]]
	return !hasMore || !isSameSet(i.installed.bundles[at], wanted)
}

// finishKilledChange is like tidy, but leaves the links of an earlier release alone.
func (h holder) finishKilledChange(ctx context.Context) error {
	_, err := h.run(ctx, "finish_killed_change")
	return err
}

// tidy turns the links of a killed change, or of an earlier release, into plain files with the same content.
func (h holder) tidy(ctx context.Context) error {
	_, err := h.run(ctx, "tidy")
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
