package delivery

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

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

func (f installedFiles) hasExpired() bool { return slices.ContainsFunc(f.chains, hasExpired) }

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
			certificates, err := parseCertificates([]byte(part.text))
			if err != nil {
				return installedFiles{}, fmt.Errorf("%s: %w", part.argument, err)
			}
			*lists[part.kind] = append(*lists[part.kind], certificates)
		case "blocks":
			if len(installed.bundles) == 0 {
				return installedFiles{}, fmt.Errorf("%s: its authorities are not in the answer", part.argument)
			}
			blockTypes := strings.Split(strings.TrimSpace(part.text), "\n")
			if blockType := unreadBlock(blockTypes, installed.bundles[len(installed.bundles)-1]); blockType != "" {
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
