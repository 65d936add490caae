//go:build unix

package life_test

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"tidal/pki"
	"tidal/pki/certrules"
)

// This file holds the rule for each `tidal certs` command: a key that the cluster accepts is current
// or was named to the operator, and every claim in the output is true. The rule trusts no report of
// the product. It keeps copies of the files, and makes handshakes of its own.

const sharedFolder = "nodes/" + pki.Shared

// credential is a copy of a key and its certificate from the operator's directory.
type credential struct {
	*revokedKey

	folder string // such as clients/ada
	leaf   *x509.Certificate
}

// currentCredentials returns the pairs in the directory by folder, and remembers them. The shared
// pair is current only until every machine has its own.
func (w *world) currentCredentials() map[string]credential {
	current := map[string]credential{}
	for _, key := range must(filepath.Glob(filepath.Join(w.dir(), "*", "*", certrules.KeyFile))) {
		dir := filepath.Dir(key)
		if filepath.Base(filepath.Dir(dir)) == "hosts" { // These are links to the other pairs.
			continue
		}
		folder := must(filepath.Rel(w.dir(), dir))
		leaf := must(pki.ReadCert(filepath.Join(dir, certrules.CertFile)))
		current[folder] = credential{revokedKey: copyKey(folder, dir), folder: folder, leaf: leaf}
		w.credentials[pki.Serial(leaf)] = current[folder]
	}
	if !slices.ContainsFunc(w.machines, func(m *machine) bool { return current["nodes/"+m.id].leaf == nil }) {
		delete(current, sharedFolder)
	}
	return current
}

func (w *world) running() []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m.powerOff == nil })
}

func (w *world) accepts(c credential) bool { return slices.ContainsFunc(w.running(), c.getsIn) }

// isSuperseded reports whether the holder of a credential now has another key or role.
func (c credential) isSuperseded(current map[string]credential) bool {
	successor, exists := current[c.folder]
	return !exists || successor.fingerprint() != c.fingerprint() || successor.leaf.URIs[0].Path != c.leaf.URIs[0].Path
}

// checkCommand applies the rule to a command that has ended.
func (w *world) checkCommand(args []string, before map[string]credential, o outcome) {
	w.t.Helper()
	current := w.currentCredentials()
	if _, err := os.Stat(filepath.Join(w.dir(), "ca-old")); err == nil || len(w.running()) == 0 {
		return // A paused rotation says as a whole that the old authority is still trusted.
	}
	output := o.stdout + "\n" + o.said
	mustName := maps.Values(before)
	if args[1] == "check" {
		mustName = maps.Values(w.credentials)
	}
	for c := range mustName {
		if c.isSuperseded(current) && !strings.Contains(output, pki.Serial(c.leaf)) && w.accepts(c) {
			w.t.Errorf("tidal %s does not name the replaced certificate of %s, which the cluster accepts", args, c.folder)
		}
	}
	for pattern, isTrue := range w.claims(current) {
		for _, words := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(output, -1) {
			if !isTrue(words) {
				w.t.Errorf("tidal %s says %q, which is false", args, words[0])
			}
		}
	}
}

// claims returns the sentences of the commands, each with its proof.
func (w *world) claims(current map[string]credential) map[string]func(words []string) bool {
	servesFile := func(folder string) bool {
		leaf, err := pki.ReadCert(pki.NodeFiles(w.dir(), folder).Cert)
		return err == nil && w.serversOf(pki.Serial(leaf)) != nil
	}
	return map[string]func([]string) bool{
		`^node +(\S+) +(?:ok |renewed .* yes$)`:   func(words []string) bool { return servesFile(words[1]) },
		`^node (\S+) uses its new certificate`:    func(words []string) bool { return servesFile(words[1]) || servesFile(pki.Shared) },
		`^node (\S+) still serves (\w+)`:          func(words []string) bool { return slices.Contains(w.serversOf(words[2]), words[1]) },
		`^client +(\S+) +(?:ok |renewed .* yes$)`: func(words []string) bool { return w.accepts(current["clients/"+words[1]]) },
		`^(\w+) is refused by every live node`: func(words []string) bool {
			c, hasCopy := w.credentials[words[1]]
			return !hasCopy || !w.accepts(c)
		},
		`certificate (\w+) of \S+ \S+ is still valid until`: func(words []string) bool {
			c, hasCopy := w.credentials[words[1]]
			return !hasCopy || w.accepts(c)
		},
		`^(\w+) (\S+) has no valid certificate left`: func(words []string) bool {
			getsIn := func(c credential) bool { return c.folder == words[1]+"s/"+words[2] && w.accepts(c) }
			return !slices.ContainsFunc(slices.Collect(maps.Values(w.credentials)), getsIn)
		},
	}
}

// serversOf returns the nodes that present the certificate with a serial number.
func (w *world) serversOf(serial string) (nodes []string) {
	for _, m := range w.running() {
		presented := make(chan string, 1)
		observer := &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(state tls.ConnectionState) error {
			presented <- pki.Serial(state.PeerCertificates[0])
			return nil
		}}
		if _, err := w.get(w.t.Context(), appHost, observer, m.url()+"/version"); err == nil && <-presented == serial {
			nodes = append(nodes, m.id)
		}
	}
	return nodes
}
