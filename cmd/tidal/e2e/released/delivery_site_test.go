package released_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// deliveryRecipe describes a deliverySite, in the form that the record has. The words in capitals stand for things
// that differ between machines.
const deliveryRecipe = `version = 1

[clusters.db]
kind = "generic"
ca = "certs/bundle.crt"
cert = "certs/clients/admin/tls.crt"
key = "certs/clients/admin/tls.key"
quorum = 1
probe_limit = "1m"
ready = "https://{address}/ready"
incarnation = "https://{address}/incarnation"
restart = "false"
roll.settle = "0s"
values.home = "` + recordedFolder + `/{node}"
nodes.a.address = "ADDRESS_OF_A"
nodes.b.address = "ADDRESS_OF_B"

[clusters.db.tls]
install = "sh"
dir = "{home}/tls"
owner = "USER_ID"
reload = "cd {home} && . ./reload.sh"
reload_limit = "1ms"
`

// workingReload is complete when it ends, so the recipe needs to allow no time for a reload.
const workingReload = "cp -L tls/* loaded"

// deliveryNodes are the nodes of a deliverySite, in the order of a delivery.
var deliveryNodes = []string{"a", "b"}

// deliverySite is an operator's folder, together with two TLS servers that stand in for another system. It has:
//
//	config.toml, certs, rolls   the operator's files
//	NODE/tls                    the node's folder of certificates
//	NODE/loaded                 the files that the server uses
//	NODE/reload.sh              the node's reload
//	NODE/first                  a copy of the files that the node had before any delivery
type deliverySite struct {
	dir string
	// localValues has this machine's value for each placeholder of the record.
	localValues map[string]string
}

// newDeliverySite starts the servers for an empty folder.
func newDeliverySite(t *testing.T) *deliverySite {
	t.Helper()
	rig.Need(t, "flock")
	site := &deliverySite{dir: t.TempDir()}
	site.localValues = map[string]string{
		recordedFolder:      site.dir,
		`owner = "USER_ID"`: fmt.Sprintf(`owner = "%d"`, os.Getuid()),
		"ADDRESS_OF_A":      site.startServer(t, "a"),
		"ADDRESS_OF_B":      site.startServer(t, "b"),
	}
	return site
}

// startServer returns the address of a new server, which reads the node's loaded files for each connection.
func (s *deliverySite) startServer(t *testing.T, node string) string {
	t.Helper()
	loaded := harness.Files{
		CA:   s.path(node, "loaded/bundle.crt"),
		Cert: s.path(node, "loaded/tls.crt"),
		Key:  s.path(node, "loaded/tls.key"),
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "running")
	}))
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.TLS = mutualTLS(loaded)

	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// mutualTLS returns the configuration of a server that demands a client certificate. It reads the files for each
// connection.
func mutualTLS(files harness.Files) *tls.Config {
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		own, err := files.ClientTLS()
		if err != nil {
			return nil, err
		}
		return &tls.Config{Certificates: own.Certificates, ClientCAs: own.RootCAs, ClientAuth: tls.RequireAndVerifyClientCert}, nil
	}}
}

func (s *deliverySite) path(names ...string) string {
	return filepath.Join(s.dir, filepath.Join(names...))
}

// setUpByHand makes the operator's files, and copies the first certificates to the nodes.
func (s *deliverySite) setUpByHand(t *testing.T) {
	t.Helper()
	rig.GenerateCerts(t, s.path("certs"), "db", "a=127.0.0.1", "b=127.0.0.1")
	must(t, os.WriteFile(s.path("config.toml"), []byte(deliveryRecipe), 0o600))
	replaceInFile(t, s.path("config.toml"), s.toLocalValues())

	for _, node := range deliveryNodes {
		issued := harness.Certs(s.path("certs")).Node(node)
		for _, folder := range []string{"tls", "loaded", "first"} {
			must(t, os.MkdirAll(s.path(node, folder), 0o755))
			must(t, rig.Run("cp", "-p", issued.CA, issued.Cert, issued.Key, s.path(node, folder)))
		}
		s.setReload(t, node, workingReload)
	}
}

func (s *deliverySite) setReload(t *testing.T, node, script string) {
	t.Helper()
	must(t, os.WriteFile(s.path(node, "reload.sh"), []byte(script+"\n"), 0o600))
}

func (s *deliverySite) toLocalValues() *strings.Replacer {
	var pairs []string
	for placeholder, value := range s.localValues {
		pairs = append(pairs, placeholder, value)
	}
	return strings.NewReplacer(pairs...)
}

func (s *deliverySite) toPlaceholders() *strings.Replacer {
	var pairs []string
	for placeholder, value := range s.localValues {
		pairs = append(pairs, value, placeholder)
	}
	return strings.NewReplacer(pairs...)
}

// replaceInRecipeAndJournal edits the two files that depend on the machine.
func (s *deliverySite) replaceInRecipeAndJournal(t *testing.T, replacer *strings.Replacer) {
	t.Helper()
	replaceInFile(t, s.path("config.toml"), replacer)
	replaceInFile(t, s.path("rolls/db.json"), replacer)
}

// save writes the site into a record. The site does not work afterwards.
func (s *deliverySite) save(t *testing.T, path string) {
	t.Helper()
	s.replaceInRecipeAndJournal(t, s.toPlaceholders())
	writeArchive(t, path, s.dir)
}

// openDeliverySite returns the site of a record, with new servers.
func openDeliverySite(t *testing.T, path string) *deliverySite {
	t.Helper()
	site := newDeliverySite(t)
	readArchive(t, path, site.dir)
	site.replaceInRecipeAndJournal(t, site.toLocalValues())
	site.replaceHashOfRecipe(t)
	return site
}

// replaceHashOfRecipe lets the recorded roll take the recipe with this machine's values for its own.
func (s *deliverySite) replaceHashOfRecipe(t *testing.T) {
	t.Helper()
	hashField := regexp.MustCompile(`"cluster_id": ?"[0-9a-f]{16}"`)
	journal, err := os.ReadFile(s.path("rolls/db.json"))
	must(t, err)

	plan, exit := s.command(t, "roll --dry-run -o json").Output() // It also prints the plan beside an open roll.
	localHash := hashField.Find(plan)
	if localHash == nil {
		t.Fatalf("the dry run has ended with %v, and printed %q", exit, plan)
	}
	must(t, os.WriteFile(s.path("rolls/db.json"), hashField.ReplaceAllLiteral(journal, localHash), 0o600))
}

// command returns a command of tidal for the site's cluster.
func (s *deliverySite) command(t *testing.T, line string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(rig.Binary(t), strings.Fields(line+" --cluster db")...)
	cmd.Env = append(harness.Environment(), "TIDAL_CONFIG="+s.path("config.toml"))
	cmd.SysProcAttr = harness.DieWithParent()
	return cmd
}

// tidal runs a command, which must end with the exit code and print something that matches the pattern.
func (s *deliverySite) tidal(t *testing.T, line string, code int, pattern string) {
	t.Helper()
	cmd := s.command(t, line)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !regexp.MustCompile(pattern).Match(output) {
		t.Fatalf("tidal %s: %v, want exit code %d and /%s/\n%s", line, err, code, pattern, output)
	}
}
