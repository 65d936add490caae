package main

// These tests follow a newcomer who describes a cluster of another system, and makes the usual mistakes.

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
)

func expectAllParts(t *testing.T, text string, parts ...string) {
	t.Helper()

	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func (f recipeFile) runLine(want fault.Code, line string) string {
	f.t.Helper()

	return f.run(want, strings.Fields(line)...)
}

func TestEveryClusterCanBeDescribedForLooking(t *testing.T) {
	for _, c := range []struct{ flags, inFile, warning string }{
		{"--profile etcd --node a=one --node b=two", `b = { host = "two" }`, ""},
		{"--profile etcd --node a=[2001:db8::1]:2479 --node b=[2001:db8::2] --node c=2001:db8::3", `"2001:db8::1", port = "2479"`, ""},
		{"--profile etcd --node a=localhost:1 --node b=localhost:2", `port = "2"`, "a roll will refuse it: nodes a and b have the same command"},
		{"--profile etcd --node a=one --ca /absent/ca.crt", `ca = "/absent/ca.crt"`, "correct this: read the trusted authorities"},
		{"--profile patroni --node a=db:1 --node b=db:2 --set b.pg_port=5433 --unit patroni@{node}", `port = "2", pg_port = "5433" }`, ""},
	} {
		file := newRecipeFile(t, "")
		notes := file.runLine(fault.OK, "context add trial "+c.flags)

		expectAllParts(t, notes, c.warning)
		expectAllParts(t, file.text(""), c.inFile)
		if c.warning == "" && strings.Contains(notes+file.check(), "warning") {
			t.Errorf("%s gets a warning: %s", c.flags, notes)
		}
	}

	refusal := newRecipeFile(t, "").runLine(fault.Usage, "context add trial --profile patroni --node a=db:1 --node b=db:2")
	expectAllParts(t, refusal, "--set b.pg_port=PORT")
}

func TestOneSettingOfARecipeChangesAndTheRestStays(t *testing.T) {
	certificates := filepath.Join(t.TempDir(), "certs")
	authority := filepath.Join(certificates, "bundle.crt")
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "certs gen --cluster prod --wildcard *.example.com --dir "+certificates)
	file.runLine(fault.OK, "context add etcd --profile etcd --node a=one --node b=two --node c=three --unit mine --set port=2479")

	edited := strings.Replace(file.text(""), `stall = "5m"`, `stall = "9m" # by hand`, 1)
	file = newRecipeFile(t, edited)

	file.runLine(fault.Refused, "context add etcd --ca "+authority)
	file.runLine(fault.Config, "context add etcd --force --ca "+authority+".absent")
	file.runLine(fault.Usage, "context add etcd --force --set http_prot=1")
	file.runLine(fault.Config, "context add etcd --force --set client_address=no-port")
	if file.text("") != edited {
		t.Errorf("a refused command has changed the file:\n%s", file.text(""))
	}

	file.runLine(fault.OK, "context add etcd --force --ca "+authority)
	file.runLine(fault.OK, "context add etcd --force --set port=2579 --secret ETCDCTL_PASSWORD")
	file.check()
	expectAllParts(t, file.text(""),
		fmt.Sprintf("ca = %q", authority), `scheme = "https"`, `served = ["{host}:{port}"]`, `port = "2579"`, `secrets = ["ETCDCTL_PASSWORD"]`,
		`stall = "9m" # by hand`, `unit = "mine"`, `c = { host = "three" }`)
}

func TestChangeOfARecipeThatCannotWorkNamesTheWayOn(t *testing.T) {
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "context add etcd --profile etcd a=one:1 b=two:2")

	expectAllParts(t, file.runLine(fault.Usage, "context add etcd --force --set port=3"), "each node has its own port")
	expectAllParts(t, file.runLine(fault.Usage, "context add etcd --force c=three"), "c=three", "--profile etcd, --force and every node")
	expectAllParts(t, file.runLine(fault.Usage, "context add ectd --force --set port=3"), "there is no context ectd")
}

func TestOneSettingOfAContextForTidalChangesAndItsEndpointsStay(t *testing.T) {
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "context add prod --endpoint http://one:8433")
	file.runLine(fault.OK, "context add prod --force --kube-context east")

	expectAllParts(t, file.text(""), `"http://one:8433"`, `kube_context = "east"`)
}

func TestNewAuthorityOfAContextForTidalReplacesTheFormerOne(t *testing.T) {
	file := newRecipeFile(t, "")
	newAuthority := func() string {
		certificates := filepath.Join(t.TempDir(), "certs")
		file.runLine(fault.OK, "certs gen --cluster prod --wildcard *.example.com --dir "+certificates)
		return filepath.Join(certificates, "bundle.crt")
	}
	file.runLine(fault.OK, "context add prod --endpoint https://one:8433 --ca "+newAuthority())

	next := newAuthority()
	file.runLine(fault.OK, "context add prod --force --ca "+next)

	expectAllParts(t, file.text(""), fmt.Sprintf("ca = %q", next), `"https://one:8433"`)
}

func TestFurtherSecretOfARecipeJoinsTheFormerOnes(t *testing.T) {
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "context add etcd --profile etcd --node a=one --secret FIRST --secret SECOND")

	file.runLine(fault.OK, "context add etcd --force --secret SECOND --secret THIRD")

	expectAllParts(t, file.text(""), `secrets = ["FIRST", "SECOND", "THIRD"]`)
}

func TestChangeOfOneSettingKeepsRelativePaths(t *testing.T) {
	file := newRecipeFile(t, "version = 1\n\n[clusters.prod]\nendpoints = [\"https://one:8433\"]\nca = \"certs/bundle.crt\"\n")
	file.runLine(fault.OK, "certs gen --cluster prod --wildcard *.example.com --dir "+filepath.Join(filepath.Dir(file.path), "certs"))

	file.runLine(fault.OK, "context add prod --force --kube-context east")

	expectAllParts(t, file.text(""), `ca = "certs/bundle.crt"`, `kube_context = "east"`)
}

func TestNodesOfARecipeMayBeArguments(t *testing.T) {
	withFlags := newRecipeFile(t, "")
	withFlags.runLine(fault.OK, "context add etcd --profile etcd --node a=one --node b=two:2479")
	withArguments := newRecipeFile(t, "")
	withArguments.runLine(fault.OK, "context add etcd a=one b=two:2479 --profile etcd")

	if withArguments.text("") != withFlags.text("") {
		t.Errorf("the arguments give another recipe than the flags:\n%s", withArguments.text(""))
	}

	refusal := withArguments.runLine(fault.Usage, "context add other --profile etcd a=one two")
	expectAllParts(t, refusal, `unexpected argument "two"`)
}

func TestMisspeltValueIsNamedAndASwitchNeedsNoQuotes(t *testing.T) {
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "context add etcd --profile etcd --node a=one")
	file = newRecipeFile(t, strings.Replace(file.text(""), "\nport =", "\nhttp_prot = 2381\ncheck_member_ports = false\nport =", 1))

	warnings := file.check()
	expectAllParts(t, warnings, "nothing uses the value http_prot; did you mean http_port?")
	if strings.Count(warnings, "warning") != 1 {
		t.Errorf("want one warning:\n%s", warnings)
	}
}

// These answers have the form of those of etcd 3.7.
func TestEtcdBehindAnEndpointIsRecognised(t *testing.T) {
	const members = `[{"name":"Infra-1","clientURLs":["http://10.0.0.1:2379"]},{"name":"a b","clientURLs":["http://[::1]:2479"]},{}]`
	const version = `{"etcdserver":"3.7.3","etcdcluster":"3.7.0"}`
	const command = "tidal context add etcd --profile etcd --node infra-1=10.0.0.1:2379 --node 'member-2=[::1]:2479' --use"

	for name, c := range map[string]struct {
		pages map[string]string
		want  string
	}{
		"the port for clients": {map[string]string{"/version": version, "/v3/cluster/member/list": `{"members":` + members + `}`}, command},
		"the port for peers":   {map[string]string{"/version": version, "/members": members}, command},
		"without a login":      {map[string]string{"/version": version}, "--node member-1=127.0.0.1:"},
		"another program":      {nil, "which is not a tidal response"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if page, exists := c.pages[r.URL.Path]; exists {
					_, _ = w.Write([]byte(page))
					return
				}
				http.NotFound(w, r)
			}))
			defer server.Close()

			for _, command := range []string{"status", "top --once"} {
				expectAllParts(t, newRecipeFile(t, "").runLine(fault.Failed, command+" --endpoint "+server.URL), c.want)
			}

			withContext := newRecipeFile(t, "")
			withContext.runLine(fault.OK, "context add etcd --profile etcd a=one")
			withFreeName := strings.Replace(c.want, "add etcd ", "add etcd-2 ", 1)
			expectAllParts(t, withContext.runLine(fault.Failed, "status --endpoint "+server.URL), withFreeName)
		})
	}
}

// answerAsEtcdWithoutALogin tells only the version, as an etcd does that has users.
func answerAsEtcdWithoutALogin(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/version" {
		http.NotFound(w, r)
		return
	}
	_, _ = w.Write([]byte(`{"etcdserver":"3.7.3","etcdcluster":"3.7.0"}`))
}

func TestContextForTidalThatNamesAnEtcdIsReplacedByTheHint(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(answerAsEtcdWithoutALogin))
	defer server.Close()
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "context add mine --endpoint "+server.URL)

	refusal := file.runLine(fault.Failed, "status --cluster mine")

	_, commands, _ := strings.Cut(refusal, "replace it with one for etcd: ")
	for command := range strings.SplitSeq(commands, " && ") {
		file.runLine(fault.OK, strings.TrimPrefix(command, "tidal "))
	}
	expectAllParts(t, file.text(""), "[clusters.mine]", `profile = "etcd"`)
}

func TestNewContextWithTheCertificatesOfAnEtcdIsSentToItsProfile(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(answerAsEtcdWithoutALogin))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{newCertificateOfAnEtcd(t)}, MinVersion: tls.VersionTLS12}
	server.StartTLS()
	defer server.Close()
	certificate, key := writeCertificateOf(t, server)
	tlsFlags := fmt.Sprintf("--ca %s --cert %s --key %s", certificate, certificate, key)

	refusal := newRecipeFile(t, "").runLine(fault.Config, "context add mine --endpoint "+server.URL+" "+tlsFlags)

	expectAllParts(t, refusal, "is a member of etcd", "tidal context add mine --profile etcd --node member-1=127.0.0.1:", tlsFlags)
}

func TestHintsForANewContextFitOtherSystems(t *testing.T) {
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, "context add prod --endpoint http://one:8433")

	unknownContext := file.runLine(fault.Usage, "status --cluster kubernetes")
	expectAllParts(t, unknownContext, "tidal context add kubernetes --profile SYSTEM")

	nodeAsURL := file.runLine(fault.Usage, "context add etcd --profile etcd a=https://one:2379")
	expectAllParts(t, nodeAsURL, "without a scheme")
}

// writeCertificateOf stores the self-signed certificate of a server and its key, and returns their paths.
func writeCertificateOf(t *testing.T, server *httptest.Server) (certificatePath, keyPath string) {
	t.Helper()

	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return writePEMFile(t, "CERTIFICATE", server.Certificate().Raw), writePEMFile(t, "PRIVATE KEY", key)
}

func writePEMFile(t *testing.T, kind string, content []byte) string {
	t.Helper()

	path := filepath.Join(t.TempDir(), "file.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestEndpointDoesNotBlameTheCertificateOfAnotherSystem(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	certificate, key := writeCertificateOf(t, server)
	file := newRecipeFile(t, "")
	file.runLine(fault.OK, fmt.Sprintf("context add mine --profile etcd a=one --use --ca %s --cert %s --key %s", certificate, certificate, key))

	refusal := file.runLine(fault.Config, "status --endpoint "+server.URL)

	expectAllParts(t, refusal, "the current context mine, which is no tidal cluster", "--profile SYSTEM --node ID=HOST", "under TLS it also needs --ca")
}

// newCertificateOfAnEtcd returns a self-signed certificate for servers on loopback and for clients, without a tidal identity.
func newCertificateOfAnEtcd(t *testing.T) tls.Certificate {
	t.Helper()

	publicKey, privateKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "kubernetes"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, publicKey, privateKey)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{certificate}, PrivateKey: privateKey}
}

// writeUnrelatedAuthority stores the certificate of an authority that has signed nothing, and returns its path.
func writeUnrelatedAuthority(t *testing.T) string {
	t.Helper()

	return writePEMFile(t, "CERTIFICATE", newCertificateOfAnEtcd(t).Certificate[0])
}

func TestMistakesWithTLSBehindAnEndpointGetHintsThatFitAnySystem(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	certificate, key := writeCertificateOf(t, server)
	clientFlags := fmt.Sprintf(" --cert %s --key %s", certificate, key)
	status := "status --endpoint " + server.URL
	file := newRecipeFile(t, "")

	withoutFlags := file.runLine(fault.Auth, status)
	expectAllParts(t, withoutFlags, "hint: for a node of tidal, ", "--profile SYSTEM")

	withoutAuthority := file.runLine(fault.Config, status+clientFlags)
	expectAllParts(t, withoutAuthority, "hint: add --ca")

	withWrongAuthority := file.runLine(fault.Config, status+clientFlags+" --ca "+writeUnrelatedAuthority(t))
	expectAllParts(t, withWrongAuthority, "hint: --ca and --cert must be of the same authority")
}

func TestServerThatClosesTheConnectionGetsAHintAboutTheScheme(t *testing.T) {
	// A handler that aborts closes the connection without an answer, as etcd does after a request with the wrong scheme.
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()

	refusal := newRecipeFile(t, "").runLine(fault.Unreachable, "status --endpoint "+server.URL)

	expectAllParts(t, refusal, "https:// for http://")
}
