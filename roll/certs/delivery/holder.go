package delivery

import (
	"context"
	"crypto/x509"
	_ "embed" // for the script
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/shelltext"
	"tidal/pki/certchain"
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

// isOfSameKind reports whether two certificates come from one section of the recipe, such as that for the peers.
func (h holder) isOfSameKind(other holder) bool {
	return h.Name == other.Name && h.IsClient() == other.IsClient()
}

// sharesAllFilesWith reports whether two nodes on one machine use one certificate, as those of Valkey often do.
// The first of them to be rolled gets the files, and the other only a reload.
func (h holder) sharesAllFilesWith(other holder) bool {
	hasSameFiles := slices.Equal(h.placesOf(h.ownFiles()), other.placesOf(other.ownFiles()))
	return h.cluster.Config.HasSigner() && h.Node != other.Node && h.isOfSameKind(other) && hasSameFiles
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

// replacesBundle reports whether a delivery writes tls.ca_files[at]. It leaves a file alone that has the wanted
// authorities already and something else beside them, such as a revocation list.
func (i *inspection) replacesBundle(at int, wanted []*x509.Certificate) bool {
	if wanted == nil {
		return false
	}
	_, hasMore := i.installed.unreadBlocks[i.CAFiles[at]]
	return !hasMore || !certchain.IsSameSet(i.installed.bundles[at], wanted)
}

// finishKilledChange turns the links of a killed change into plain files. Unlike tidy, it leaves those of an earlier
// release alone.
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

// installedFiles holds the public part of a holder's files.
type installedFiles struct {
	chains  [][]*x509.Certificate // There is one for each of tls.cert_files.
	bundles [][]*x509.Certificate // There is one for each of tls.ca_files.
	// keyBlocks has the types of the PEM blocks in all of tls.key_files, such as "RSA PRIVATE KEY".
	keyBlocks []string
	// filesWithKeys names those of tls.cert_files and tls.ca_files that have a private key too.
	filesWithKeys []string
	// unreadBlocks has, for each of tls.ca_files with more than its authorities, the type of one further block.
	unreadBlocks map[string]string

	// isUntidy is set if the folder has the links of a killed change, or of an earlier release.
	isUntidy bool

	isUnconfirmed bool
	// These are from before an unconfirmed installation. The node may still use them.
	previousChains, previousBundles [][]*x509.Certificate

	// clockLag is the most by which the machine's clock can be behind ours.
	clockLag time.Duration
	// damage describes other files in the folder that are lost, or is empty.
	damage string
}

func (f installedFiles) leaf() *x509.Certificate { return f.chains[0][0] }

func (f installedFiles) leaves() []*x509.Certificate {
	var all []*x509.Certificate
	for _, chain := range f.chains {
		all = append(all, chain[0])
	}
	return all
}

func (f installedFiles) longestChain() []*x509.Certificate {
	return slices.MaxFunc(f.chains, func(a, b []*x509.Certificate) int { return len(a) - len(b) })
}

// hasOnlyLeaf reports whether every one of tls.cert_files has that certificate.
func (f installedFiles) hasOnlyLeaf(want *x509.Certificate) bool {
	return !slices.ContainsFunc(f.leaves(), func(leaf *x509.Certificate) bool { return !leaf.Equal(want) })
}

func (f installedFiles) hasExpired() bool { return slices.ContainsFunc(f.chains, certchain.HasExpired) }

func (h holder) readFiles(ctx context.Context) (installedFiles, error) {
	commands := []string{command(append([]string{"check_files"}, h.replacedFiles()...)...), "find_previous"}
	for _, name := range h.CertFiles {
		commands = append(commands, command("show", "leaf", name), command("show_previous", "leaf", name))
	}
	for _, name := range h.KeyFiles {
		commands = append(commands, command("show_key", name))
	}
	for _, name := range h.CAFiles {
		commands = append(commands, command("show", "bundle", name), command("show_blocks", name), command("show_previous", "bundle", name))
	}
	output, err := h.run(ctx, append(commands, "show_state")...)
	if err != nil {
		return installedFiles{}, err
	}

	installed, err := parseInstalled(output, time.Now())
	isComplete := len(installed.chains) == len(h.CertFiles) && len(installed.bundles) == len(h.CAFiles)
	if err == nil && !isComplete {
		err = errors.New("the answer is incomplete")
	}
	if err != nil {
		return installedFiles{}, fmt.Errorf("read the files of %s in %s: %w", h, h.Dir, err)
	}
	return installed, nil
}

// section is a part of a script's output, which begins with a line such as "tidal:leaf tls.crt".
type section struct{ kind, argument, text string }

func sectionsOf(output string) []section {
	var all []section
	for _, part := range strings.Split(output, "\ntidal:")[1:] {
		heading, text, _ := strings.Cut(part, "\n")
		kind, argument, _ := strings.Cut(heading, " ")
		all = append(all, section{kind: kind, argument: argument, text: text})
	}
	return all
}

// parseInstalled reads the output of the functions in node.sh whose names begin with show.
func parseInstalled(output string, now time.Time) (installedFiles, error) {
	installed := installedFiles{unreadBlocks: map[string]string{}}
	lists := map[string]*[][]*x509.Certificate{
		"leaf":            &installed.chains,
		"bundle":          &installed.bundles,
		"previous-leaf":   &installed.previousChains,
		"previous-bundle": &installed.previousBundles,
	}

	for _, part := range sectionsOf(output) {
		switch part.kind {
		case "leaf", "bundle", "previous-leaf", "previous-bundle":
			certificates, err := certchain.Parse([]byte(part.text))
			if err != nil {
				return installedFiles{}, fmt.Errorf("%s: %w", part.argument, err)
			}
			*lists[part.kind] = append(*lists[part.kind], certificates)
		case "blocks":
			if len(installed.bundles) == 0 {
				return installedFiles{}, fmt.Errorf("%s: its authorities are not in the answer", part.argument)
			}
			blockTypes := strings.Split(strings.TrimSpace(part.text), "\n")
			if blockType := certchain.UnreadBlock(blockTypes, installed.bundles[len(installed.bundles)-1]); blockType != "" {
				installed.unreadBlocks[part.argument] = blockType
			}
		case "key":
			installed.keyBlocks = append(installed.keyBlocks, strings.Split(strings.TrimSpace(part.text), "\n")...)
		case "with-key":
			installed.filesWithKeys = append(installed.filesWithKeys, part.argument)
		case "clock":
			seconds, err := strconv.ParseInt(part.argument, 10, 64)
			if err != nil {
				return installedFiles{}, fmt.Errorf("its clock shows %q", part.argument)
			}
			installed.clockLag = now.Sub(time.Unix(seconds, 0))
		case "unconfirmed":
			installed.isUnconfirmed = true
		case "untidy":
			installed.isUntidy = true
		case "damage":
			installed.damage = strings.TrimSpace(part.text)
		}
	}
	return installed, nil
}
