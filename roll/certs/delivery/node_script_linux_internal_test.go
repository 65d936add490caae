package delivery

import (
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// killingPrelude precedes each script. It kills the shell before the command at which the file fuse has counted down
// to 0, which is after the command before that. The login around it prints a greeting and a farewell.
const killingPrelude = `read -r left <%s/fuse
burn() { [ "$left" != 0 ] || kill -9 $$; left=$((left - 1)); }
for program in cp mv ln rm rmdir mkdir chmod chown dd; do eval "$program() { burn; command $program \"\$@\"; }"; done
sync() { burn; }
`

const machineRecipe = `version = 1
[clusters.db]
kind = "generic"
ready = "true"
incarnation = "true"
restart = "true"
nodes.a = {}
[clusters.db.tls]
install = "printf 'Welcome'; cat %[1]s/prelude - | sh && echo 'sudo: unable to resolve host'"
served = ["localhost:1"]
sign = "false"
dir = "%[1]s/certs"
key_files = [%[2]q]
`

// releasedLayout turns a folder into one that release 0.7.0 has renewed, and in which it has not confirmed the key and
// the certificate of another recipe.
const releasedLayout = `cd certs; echo other >other.crt
mkdir -p .tidal/files.a .tidal/files.b .tidal/files.c
mv tls.crt tls.key other.crt .tidal/files.a
echo first | tee .tidal/files.b/tls.crt .tidal/files.b/tls.key .tidal/files.c/other.crt
ln -s files.a .tidal/current; ln -s files.b .tidal/original; ln -s files.c .tidal/previous
for name in tls.crt tls.key other.crt; do ln -s .tidal/current/$name $name; done`

// machine is a folder on which the real script runs.
type machine struct {
	*inspection

	t        *testing.T
	dir, key string
	// identity has the inodes, owners and modes that the files had at first.
	identity string
}

func filesNamed(version string) wantedFiles {
	return wantedFiles{chain: []*x509.Certificate{{Raw: []byte(version)}}, key: []byte(version)}
}

func newMachine(t *testing.T, keyFile, layout string) *machine {
	t.Helper()
	m := &machine{t: t, dir: t.TempDir(), key: filepath.Join("certs", keyFile)}
	file, err := contexts.ParseContexts(fmt.Appendf(nil, machineRecipe, m.dir, keyFile))
	m.must(err)
	settings := file.Clusters["db"].Settings
	config, err := recipe.Read("db", &settings)
	m.must(err)

	old := filesNamed("old")
	m.inspection = &inspection{holder: holdersOf(&recipe.Cluster{Config: config})[0], installed: installedFiles{chains: [][]*x509.Certificate{old.chain}}}
	m.must(os.Mkdir(m.dir+"/certs", 0o755))
	m.must(os.Mkdir(m.dir+"/private", 0o710))
	m.must(os.WriteFile(m.dir+"/certs/tls.crt", certrules.EncodePEM(old.chain...), 0o644))
	m.must(os.WriteFile(filepath.Join(m.dir, m.key), old.key, 0o440))
	m.must(os.WriteFile(m.dir+"/prelude", fmt.Appendf(nil, killingPrelude, m.dir), 0o600))
	m.setFuse(-1)

	m.sh(layout + "\ncd " + m.dir + "; [ $(id -u) != 0 ] || chown -R 4711:4712 certs private")
	m.identity = m.describeFiles()
	return m
}

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) sh(script string) string {
	m.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = m.dir
	output, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, output)
	}
	return string(output)
}

func (m *machine) setFuse(commands int) {
	m.must(os.WriteFile(m.dir+"/fuse", []byte(strconv.Itoa(commands)+"\n"), 0o600))
}

func (m *machine) describeFiles() string {
	return m.sh("stat -Lc '%i %u %g %a' certs/tls.crt " + m.key)
}

// version returns that of the pair which a starting node would read.
func (m *machine) version() string {
	m.t.Helper()
	key, err := os.ReadFile(filepath.Join(m.dir, m.key))
	m.must(err)
	certificate, err := os.ReadFile(m.dir + "/certs/tls.crt")
	m.must(err)

	if string(certificate) != string(certrules.EncodePEM(filesNamed(string(key)).chain...)) {
		m.t.Fatalf("the key %q does not fit the certificate:\n%s", key, certificate)
	}
	return string(key)
}

func (m *machine) wantAtRest(version string) {
	m.t.Helper()
	if got := m.version(); got != version {
		m.t.Fatalf("the files have the version %q, want %q", got, version)
	}
	if got := m.describeFiles(); got != m.identity {
		m.t.Fatalf("the inodes, owners and modes were\n%sand are\n%s", m.identity, got)
	}

	const find = "find certs private -type l -o -name '.tidal-*' -o -name 'files.*' -o -path '*/previous/tls.*' -o ! -uid $(stat -c %u certs) -o -name 'draft.*'"
	if leftovers := m.sh(find); leftovers != "" {
		m.t.Fatalf("these are links, leftovers or another user's:\n%s", leftovers)
	}
}

// killAfterEachCommand repeats a step until it is no longer killed. The lower tiers try only some of the moments.
func killAfterEachCommand(t *testing.T, prepare func() *machine, step func(*machine) error, goOn func(m *machine, fuse int)) {
	t.Helper()
	stride := tier.Pick(t, 3, 1, 1)
	if tier.Is(t, tier.Fast) {
		stride = 19
	}

	for fuse := 0; ; fuse += stride {
		m := prepare()
		m.setFuse(fuse)
		err := step(m)
		t.Logf("with the fuse at %d: %v", fuse, err)
		m.version()

		m.setFuse(-1)
		goOn(m, fuse)
		if err == nil && fuse == 0 {
			t.Fatal("the fuse kills nothing")
		}
		if err == nil {
			return
		}
	}
}

func installNew(m *machine) error { return m.install(m.t.Context(), filesNamed("new")) }

func completeOrUndo(m *machine, fuse int) {
	m.t.Helper()
	if fuse%2 == 0 {
		m.must(m.restore(m.t.Context()))
		m.wantAtRest("old")
		return
	}
	m.must(installNew(m))
	m.must(m.confirm(m.t.Context()))
	m.wantAtRest("new")
}

func TestKillDuringAnInstallationLeavesAPairAndItsKeyInItsOwnFolder(t *testing.T) {
	t.Parallel()
	killAfterEachCommand(t, func() *machine { return newMachine(t, "../private/tls.key", "") }, installNew, func(m *machine, fuse int) {
		m.sh("test -z \"$(find certs -type f -name '*key*')\"")
		completeOrUndo(m, fuse)
		if m.version() == "new" {
			m.sh(`test "$(cat private/.tidal/original/*)" = old`)
		}
	})
}

func TestKillDuringTheConversionOfAReleasedFolderLosesNothing(t *testing.T) {
	t.Parallel()
	tidy := func(m *machine) error { return m.tidy(t.Context()) }
	killAfterEachCommand(t, func() *machine { return newMachine(t, "tls.key", releasedLayout) }, tidy, func(m *machine, fuse int) {
		m.sh("grep -qx other certs/other.crt")
		completeOrUndo(m, fuse)
		m.sh(`cd certs; test "$(cat other.crt .tidal/original/* .tidal/previous/* | xargs)" = "other first first first"`)
	})
}

func TestKillDuringAnUndoOrAConfirmationLeavesAPair(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	prepare := func() *machine {
		m := newMachine(t, "tls.key", "")
		m.must(installNew(m))
		return m
	}

	killAfterEachCommand(t, prepare, func(m *machine) error { return m.restore(t.Context()) }, func(m *machine, _ int) {
		m.must(m.restore(t.Context()))
		m.wantAtRest("old")
	})
	killAfterEachCommand(t, prepare, func(m *machine) error { return m.confirm(t.Context()) }, func(m *machine, _ int) {
		m.must(m.restore(t.Context()))
		m.wantAtRest(m.version())
	})
}

func TestAnotherNameOfAFileKeepsItsContent(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "tls.key", "ln certs/tls.key backup")

	m.must(installNew(m))
	m.sh("grep -qx old backup; grep -qx new certs/tls.key; test ! -L certs/tls.key")
}
