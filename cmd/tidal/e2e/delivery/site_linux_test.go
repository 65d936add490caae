package delivery_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/certs"
	"tidal/cmd/tidal/internal/commands/roll"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
)

const (
	day        = 24 * time.Hour
	renew      = "certs renew --cluster db"
	rotate     = "certs rotate --cluster db"
	rollback   = "certs rotate rollback --cluster db"
	check      = "certs check --cluster db"
	reloadLine = `reload = "{load}"`
)

// siteRecipe takes the site's folder and the user's id. Its reload is complete when the command ends,
// so a single look is enough, however slow the machine is.
const siteRecipe = `version = 1
[clusters.db]
kind = "generic"
ca = "certs/bundle.crt"
cert = "certs/clients/admin/tls.crt"
key = "certs/clients/admin/tls.key"
quorum = 1
probe_limit = "1m"
ready = "https://{address}/ready"
incarnation = "https://{address}/starts"
restart = "{load} && printf x >>{home}/starts"
roll.settle = "0s"
values.home = "%s/{node}"
values.load = "cp -L {home}/tls/* {home}/loaded"
[clusters.db.tls]
install = "sh"
dir = "{home}/tls"
owner = "%d"
reload_limit = "1ms"
` + reloadLine + `
[clusters.db.nodes]
`

// site is an operator's folder with two TLS servers, a and b. A server has its files in NODE/tls,
// but uses those in NODE/loaded, to which a reload or a restart copies them.
type site struct {
	t       *testing.T
	dir     string
	servers map[string]*httptest.Server
}

// newSite starts servers whose certificates last 90 days, and have the given age.
func newSite(t *testing.T, age time.Duration) *site {
	t.Helper()
	s := &site{t: t, dir: t.TempDir(), servers: map[string]*httptest.Server{}}
	s.generate("certs", age)
	config := fmt.Sprintf(siteRecipe, s.dir, os.Getuid())
	for _, id := range []string{"a", "b"} {
		s.sh("n=" + id + "; mkdir -p $n/tls $n/loaded; printf $n >$n/starts")
		s.copyByHand("certs", id)
		s.servers[id] = s.serve(id, "tls", "bundle.crt")
		config += fmt.Sprintf("%s.address = %q\n", id, s.address(id))
	}
	s.must(os.WriteFile(s.path("config.toml"), []byte(config), 0o600))
	return s
}

func (s *site) generate(folder string, age time.Duration, names ...string) {
	plan := pki.Plan{Cluster: "db", Nodes: []pki.Node{{ID: "a"}, {ID: "b", Names: names}}, Life: 90 * day}
	_, err := pki.Gen(s.t.Context(), s.path(folder), plan, time.Now().Add(-age))
	s.must(err)
}

func (s *site) copyByHand(folder, id string) {
	s.sh(fmt.Sprintf("for to in tls loaded; do cp %[1]s/bundle.crt %[1]s/nodes/%[2]s/* %[2]s/$to; done", folder, id))
}

// serve starts a server with the files STEM.crt and STEM.key, which admits the clients of a bundle. If
// NODE/only.crt exists, it is ready with no other main certificate. The files in NODE are its pages.
func (s *site) serve(id, stem, bundle string) *httptest.Server {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		only := s.read(id + "/only.crt")
		isReady := only == "" || only == s.read(id+"/loaded/tls.crt")
		if page := s.read(id + r.URL.Path); page != "" {
			fmt.Fprint(w, page)
		} else if r.URL.Path != "/ready" || !isReady {
			http.NotFound(w, r)
		}
	}))
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		pair, err := tls.LoadX509KeyPair(s.path(id+"/loaded/"+stem+".crt"), s.path(id+"/loaded/"+stem+".key"))
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(s.read(id + "/loaded/" + bundle)))
		return &tls.Config{
			Certificates: []tls.Certificate{pair},
			ClientCAs:    roots,
			ClientAuth:   tls.RequireAndVerifyClientCert,
			NextProtos:   []string{"http/1.1"},
		}, err
	}}
	server.StartTLS()
	s.t.Cleanup(server.Close)
	return server
}

func (s *site) address(id string) string { return s.servers[id].Listener.Addr().String() }

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) read(name string) string {
	text, _ := os.ReadFile(s.path(name))
	return string(text)
}

func (s *site) write(name, text string) {
	s.t.Helper()
	s.must(os.MkdirAll(filepath.Dir(s.path(name)), 0o755))
	s.must(os.RemoveAll(s.path(name))) // It may be a link.
	s.must(os.WriteFile(s.path(name), []byte(text), 0o600))
}

func (s *site) addToRecipe(text string) { s.write("config.toml", s.read("config.toml")+text) }

func (s *site) serial(name string) string {
	certificate, err := pki.ReadCert(s.path(name))
	s.must(err)
	return pki.Serial(certificate)
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// sh runs commands in the site's folder. Each of them must succeed.
func (s *site) sh(script string) {
	s.t.Helper()
	cmd := exec.Command("sh", "-exc", script)
	cmd.Dir = s.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%v\n%s", err, out)
	}
}

func (s *site) editRecipe(old, with string) {
	s.t.Helper()
	text := s.read("config.toml")
	if !strings.Contains(text, old) {
		s.t.Fatalf("the recipe lacks %q", old)
	}
	s.must(os.WriteFile(s.path("config.toml"), []byte(strings.ReplaceAll(text, old, with)), 0o600))
}

// tidal runs a command, which must end with the code, and print something that matches the pattern.
func (s *site) tidal(line string, code fault.Code, pattern string) string {
	s.t.Helper()
	got, out := s.try(line)
	if got != code || !regexp.MustCompile("(?s)"+pattern).MatchString(out) {
		s.t.Fatalf("%s: exit %d, want %d and /%s/\n%s", line, got, code, pattern, out)
	}
	return out
}

func (s *site) try(line string) (fault.Code, string) {
	var out bytes.Buffer
	app := console.App{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out, Env: func(name string) (string, bool) {
		value, isSet := map[string]string{"TIDAL_CONFIG": s.path("config.toml")}[name]
		return value, isSet
	}}
	program := &cli.App{HideHelp: true, Commands: withoutHelp(certs.Command(app), roll.Command(app))}
	err := program.RunContext(s.t.Context(), strings.Fields("tidal "+line))
	if err != nil {
		(&console.App{Stderr: &out}).ReportError(err)
	}
	return fault.CodeOf(err), out.String()
}

// withoutHelp keeps parallel tests from sharing the library's global flag --help.
func withoutHelp(commands ...*cli.Command) []*cli.Command {
	for _, c := range commands {
		c.HideHelp = true
		withoutHelp(c.Subcommands...)
	}
	return commands
}

// wantDelivered requires that both servers use the folder's files, after so many restarts.
func (s *site) wantDelivered(restarts int) {
	s.t.Helper()
	s.sh(`for n in a b; do
		cmp certs/nodes/$n/tls.crt $n/loaded/tls.crt
		cmp certs/nodes/$n/tls.key $n/loaded/tls.key
		cmp certs/bundle.crt $n/loaded/bundle.crt
		test ! -e $n/tls/.tidal/previous
		test -z "$(find $n/tls -type l ! -name other.crt)"
		test $(cat $n/starts) = ${n}` + strings.Repeat("x", restarts) + `
	done`)
}

func (s *site) wantUntouched() {
	s.t.Helper()
	s.sh("test ! -e a/tls/.tidal; test ! -e b/tls/.tidal")
}

func (s *site) wantRoots(n int) {
	s.t.Helper()
	if got := strings.Count(s.read("b/loaded/bundle.crt"), "BEGIN"); got != n {
		s.t.Fatalf("node b trusts %d roots, want %d", got, n)
	}
}
