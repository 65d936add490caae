//go:build unix

package life_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/provision"
)

// This file holds the life of a cluster with certificates in files. Its operator knows only the
// first command of each procedure, and then does what the output says.

// sharedKey makes `certs gen` create one certificate, which also has the machines' addresses.
const sharedKey = "--wildcard *.db.example.com"

func fileSteps() []step {
	return []step{
		{"renew a node", func(w *world) { w.follow("certs renew node/" + w.someNodeFolder() + " --no-delivery") }},
		{"renew and deliver", func(w *world) { w.follow("certs renew --all --cluster " + clusterName) }},
		{"rekey a node", (*world).rekeyNode},
		{"add a node", (*world).addNodeWithFiles},
		{"leave the shared key", (*world).leaveSharedKey},
		{"rekey the admin", func(w *world) { w.follow("certs renew admin --rekey") }},
		{"change a role", func(w *world) { w.follow("certs issue client " + w.newClient() + "=reader --overwrite") }},
		{"sign another role for a key", (*world).signAnotherRole},
		{"shut a client out", (*world).shutClientOut},
		{"edit the bundle", (*world).editBundle},
		{"rotate", func(w *world) { w.completeRotation("--force") }},
	}
}

// Each life takes every step once, in an order of its own, and ends with automatic certificates.
func TestPrintedStepsKeepFilesAndClusterInAgreement(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for seed := range tier.Seeds(t, 1, 4, 20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			inWorld(t, seed, func(w *world) {
				w.foundWithFiles(3, sharedKey)
				all := fileSteps()
				for _, i := range w.random.Perm(len(all)) {
					w.logf("STEP %s", all[i].name)
					all[i].run(w)
					w.checkNothingRemains()
				}
				w.becomeAutomatic()
			})
		})
	}
}

func genLine(machines []*machine) string {
	words := []string{"certs gen --cluster", clusterName, "--dir", machines[0].w.dir()}
	for _, m := range machines {
		words = append(words, "--node", m.id+"="+m.host)
	}
	return strings.Join(words, " ")
}

// checkNothingRemains checks that the printed steps have finished the procedure.
func (w *world) checkNothingRemains() {
	w.t.Helper()
	cl, _ := w.admin()
	defer cl.Close()
	w.await("not every machine serves", func() error {
		overview, err := cl.Overview(w.t.Context(), api.TableQuery{})
		if err != nil {
			return err
		}
		serving := slices.DeleteFunc(overview.Members, func(m api.MemberView) bool { return m.State != api.MemberServing })
		if len(serving) != len(w.machines) {
			return fmt.Errorf("%d do", len(serving))
		}
		return nil
	})
	if o := w.do("certs", "check", w.dir()); strings.Contains(o.said, "next:") {
		w.t.Fatalf("a step remains: %s", o.said)
	}
	w.checkHostFoldersAreCurrent()
	current := w.currentCredentials()
	for _, c := range w.credentials {
		if c.isSuperseded(current) && w.accepts(c) {
			w.t.Fatalf("a former key of %s still gets in", c.folder)
		}
	}
}

// checkHostFoldersAreCurrent checks that each node would get its present files again if its folder were installed.
func (w *world) checkHostFoldersAreCurrent() {
	w.t.Helper()
	if authority.IsAutomatic(w.dir()) {
		return // The nodes no longer use such files.
	}
	for _, m := range w.machines {
		folder := provision.HostFolder{Dir: w.dir(), Node: m.id}
		for _, name := range []string{certrules.BundleFile, certrules.CertFile, certrules.KeyFile} {
			if m.read(folder.Path(name)) != m.read(m.path("etc", "tls", name)) {
				w.t.Fatalf("%s differs from the file of node %s", folder.Path(name), m.id)
			}
		}
	}
}

func (w *world) someNodeFolder() string {
	if id := pick(w, w.machines).id; w.currentCredentials()["nodes/"+id].leaf != nil {
		return id
	}
	return pki.Shared
}

func (w *world) rekeyNode() {
	node := "node/" + w.someNodeFolder()
	w.do("certs", "renew", "--rekey", node)
	if o := w.tidal("certs", "revoke", "--replaced", node); !o.refused() {
		w.t.Fatalf("a key that a node serves is revoked: %s", o.said)
	}
	checked := w.tidal("certs", "check", w.dir())
	if checked.err == nil {
		w.t.Errorf("the check passes before the key is copied: %s", checked.stdout)
	}
	w.followOutput(checked.said)
}

func (w *world) addNodeWithFiles() {
	m := w.newMachine()
	w.follow("certs issue node " + m.id + "=" + m.host)
}

func (w *world) leaveSharedKey() {
	w.follow(genLine(w.machines))
	check(os.RemoveAll(filepath.Join(w.dir(), sharedFolder)))
}

func (w *world) newClient() string {
	name := fmt.Sprint("user", w.random.Uint32())
	w.follow("certs issue client " + name + "=admin")
	return name
}

func (w *world) signAnotherRole() {
	name := w.newClient()
	request := w.do("certs", "csr", "--dir", w.dir(), "--cluster", clusterName, "--client", name+"=reader")
	w.followOutput(strings.TrimSpace(request.said) + " --overwrite")
}

func (w *world) shutClientOut() {
	name := w.newClient()
	file := pki.ClientFiles(w.dir(), name).Cert
	first := pki.Serial(must(pki.ReadCert(file)))
	w.do("certs", "renew", "--rekey", name)
	w.do("certs", "renew", "--rekey", name)
	if o := w.do("certs", "revoke", file); !strings.Contains(o.said, first) {
		w.t.Errorf("the revocation of a file does not name the client's other keys: %s", o.said)
	}
	w.do("certs", "revoke", name)
	check(os.RemoveAll(filepath.Dir(file)))
	if o := w.tidal("certs", "revoke", "admin"); !o.refused() {
		w.t.Fatalf("the admin shuts itself out: %s", o.said)
	}
}

func (w *world) editBundle() {
	other := w.t.TempDir()
	must(pki.InitCA(w.t.Context(), other, "other", pki.Scope{}, time.Now()))
	root := filepath.Join(other, "ca", "root.crt")
	w.follow("certs bundle add " + root)
	w.checkNothingRemains()
	w.follow("certs bundle remove " + pki.Fingerprint(must(pki.ReadCert(root))))
}

// becomeAutomatic also shuts out a client that has both a file and an enrolled key.
func (w *world) becomeAutomatic() {
	w.follow("certs auto on")
	w.editBundle()
	both := &application{w: w, name: w.newClient(), dir: w.t.TempDir(), renewal: beforeUse}
	both.enrol()
	w.do("certs", "revoke", both.name)
	w.keepOut(copyKey("the enrolled key of "+both.name, both.dir))
	w.follow("certs issue node later=" + w.newHost())
}

// follow runs a command line, and then the steps that it prints.
func (w *world) follow(line string) {
	w.t.Helper()
	words := strings.Fields(strings.ReplaceAll(line, "'", ""))
	nameLength := 2
	if slices.Contains([]string{"issue", "bundle", "auto", "token"}, words[1]) {
		nameLength = 3
	}
	if flags := slices.IndexFunc(words, func(word string) bool { return strings.HasPrefix(word, "--") }); flags >= 0 {
		words = slices.Concat(words[:nameLength], words[flags:], words[nameLength:flags])
	}
	w.followOutput(w.do(words...).said)
}

var copiesToNode = regexp.MustCompile(`^next: copy (\S+) and (\S+) to node (\w+),`)

// followOutput takes each printed step, and fails on a step that it cannot take.
func (w *world) followOutput(said string) {
	w.t.Helper()
	for line := range strings.SplitSeq(strings.ReplaceAll(said, "\\\n", ""), "\n") {
		words := strings.Fields(strings.ReplaceAll(line, "'", ""))
		switch copied := copiesToNode.FindStringSubmatch(line); {
		case copied != nil:
			w.machineCalled(copied[3]).receive(copied[1:3])
		case strings.HasPrefix(line, "  scp -r "):
			w.machineCalled(strings.TrimSuffix(words[3], ":")).install(words[2])
		case strings.HasPrefix(line, "  tidal context add "):
			w.updateContext()
		case strings.HasPrefix(line, "  "):
			w.follow(strings.TrimPrefix(line, "  tidal "))
		case strings.HasSuffix(line, ":"): // Its command follows.
		case strings.Contains(line, " to client "): // The checks connect with copies of these files.
		case strings.HasPrefix(line, "next:"):
			w.t.Fatalf("the operator cannot take this step: %s", line)
		}
	}
}

func (w *world) machineCalled(idOrHost string) *machine {
	return w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.id == idOrHost || m.host == idOrHost })]
}

func (m *machine) receive(paths []string) {
	for _, path := range paths {
		m.write(m.path("etc", "tls", filepath.Base(path)), string(must(os.ReadFile(path))))
	}
}

// install does what the script in a host's folder does; `make verify PART=deploy` runs the script itself.
func (m *machine) install(folder string) {
	if m.powerOff != nil {
		m.w.t.Fatalf("the operator is told to start node %s, which runs", m.id)
	}
	for _, name := range []string{certrules.BundleFile, certrules.CertFile, certrules.KeyFile} {
		m.receive([]string{filepath.Join(folder, name)})
	}
	m.write(m.configFile(), m.local(m.read(filepath.Join(folder, provision.HostConfig))))
	m.start()
}
