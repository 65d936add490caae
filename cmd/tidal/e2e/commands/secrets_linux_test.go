package commands_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/pki"
)

// Each planted secret begins with one of these words, which says where it may appear.
const (
	inCommand  = "zq-typed-in-command" // The operator has typed it, so an admin sees it again.
	inVariable = "zq-from-variable"    // It appears nowhere.
	inRow      = "zq-stored-in-row"    // It appears in no log and no bundle.
)

// secretSite is a cluster, and an operator whose environment is full of secrets.
type secretSite struct {
	*rig.Cluster

	home string
	// hidden has the further secrets that may appear nowhere: tokens and private keys.
	hidden []string
	// variables are further settings of the operator's environment.
	variables []string
}

// anyFailure stands for each exit code but 0.
const anyFailure = -1

func TestPlantedSecretsReachOnlyAnAdminWhoAsks(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	s := startSecretSite(t)

	s.plantInRow(t)
	s.plantInRollOfTidal(t)
	s.plantInRollOfRecipe(t)
	s.plantInLogins(t)
	s.plantInToken(t)

	s.checkRoutes(t)
	s.checkFiles(t)
	s.checkBundle(t)
}

func startSecretSite(t *testing.T) *secretSite {
	t.Helper()
	s := &secretSite{Cluster: rig.NewCluster(t, rig.Options{}), home: t.TempDir()}
	for _, n := range s.Nodes {
		s.write(t, n.Config, s.TOML(n)+"\n[log]\nslow_request = \"1ms\"\n")
	}
	s.StartAll(t)

	// The other roles get all that an operator can give them.
	s.Admin(t, 0, "access default all --yes")
	s.Exits(t, 0, []string{"certs", "issue", "client", "reader=reader", "writer=writer", "--dir", s.Certs()})

	keys, _ := filepath.Glob(filepath.Join(s.Certs(), "*", "*", "*.key")) // The pattern is valid.
	for _, key := range append(keys, filepath.Join(s.Certs(), "ca", "root.key")) {
		s.hidden = append(s.hidden, strings.Split(s.read(t, key), "\n")[2])
	}

	// This program prints its secrets and fails. Before that, it records the arguments of all processes.
	s.write(t, filepath.Join(s.home, "blab"), `#!/bin/sh
cat /proc/[0-9]*/cmdline >>"$HOME/arguments" 2>/dev/null
echo "refused: $* $VAULT_TOKEN $PGPASSWORD $DECLARED" >&2
exit 7
`)
	return s
}

// run requires that the output of a command has no secret from a variable.
func (s *secretSite) run(t *testing.T, wantCode int, args ...string) string {
	t.Helper()
	cmd := s.Command(t, args...)
	cmd.Env = append(cmd.Env, "HOME="+s.home, "TIDAL_CONFIG="+filepath.Join(s.home, "config.toml"), "PATH="+s.home+":"+os.Getenv("PATH"))
	for _, name := range []string{"VAULT_TOKEN", "PGPASSWORD", "FLY_API_TOKEN", "ETCDCTL_PASSWORD", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"} {
		cmd.Env = append(cmd.Env, name+"="+inVariable+"-"+name)
	}
	cmd.Env = append(cmd.Env, s.variables...)

	output, _ := cmd.CombinedOutput() // The exit code is checked.
	failsAsWanted := wantCode == anyFailure && !cmd.ProcessState.Success()
	if cmd.ProcessState.ExitCode() != wantCode && !failsAsWanted {
		t.Fatalf("tidal %v: exit %d, want %d\n%s", args, cmd.ProcessState.ExitCode(), wantCode, output)
	}
	s.checkLacks(t, fmt.Sprint("the output of tidal ", args[:2]), string(output))
	return string(output)
}

// checkLacks fails if a text has a secret that may appear nowhere, or one of the further kinds.
func (s *secretSite) checkLacks(t *testing.T, place, text string, further ...string) {
	t.Helper()
	for _, secret := range append(append(further, inVariable), s.hidden...) {
		if at := strings.Index(text, secret); at >= 0 {
			t.Errorf("%s has a secret: %q", place, text[max(0, at-100):min(len(text), at+100)])
		}
	}
}

func (s *secretSite) plantInRow(t *testing.T) {
	t.Helper()
	s.Admin(t, 0, "tables create app")
	s.Admin(t, 0, "tables create vault")
	s.Admin(t, 0, "rows put vault "+inRow+"-key "+inRow+"-value")

	// The links are slower than the limit of a slow request.
	rig.Eventually(t, rig.Patience, func() error {
		for i := range s.Nodes {
			s.Must(t, i, http.MethodPut, "/v1/tables/vault/rows/"+inRow+"-key", inRow+"-value", nil)
		}
		if !strings.Contains(s.read(t, s.Nodes[0].LogFile), "slow request") {
			return fs.ErrNotExist
		}
		return nil
	})
}

func (s *secretSite) plantInRollOfTidal(t *testing.T) {
	t.Helper()
	const exitPaused, exitUsage = 8, 2
	quiet := "true " + inCommand
	rollAndAbort := func(flags ...string) {
		t.Helper()
		s.run(t, exitPaused, s.AsAdmin(append([]string{"roll", "--yes", "--stall=3s"}, flags...)...)...)
		s.run(t, 0, s.AsAdmin("roll", "abort")...)
	}

	s.run(t, exitUsage, s.AsAdmin("roll", "--yes", "--hook-before", "blab "+inVariable+"-VAULT_TOKEN")...)
	rollAndAbort("--if", "blab "+inCommand)
	rollAndAbort("--driver=exec", "--command", "blab "+inCommand)

	// The preset of Fly finds this stand-in for curl.
	s.write(t, filepath.Join(s.home, "curl"), "#!/bin/sh\nblab \"$@\"\n")
	rollAndAbort("--command", "fly-machines")

	// This roll stays paused, so the findings have its reason.
	s.run(t, exitPaused, s.AsAdmin("roll", "--yes", "--hook-before", "blab "+inCommand, "--hook-after", quiet, "--hook-undo", quiet)...)
	if shown := s.run(t, 0, s.AsAdmin("roll", "history")...); !strings.Contains(shown, "blab") {
		t.Errorf("an admin does not see why the rolls have paused:\n%s", shown)
	}
}

func (s *secretSite) plantInRollOfRecipe(t *testing.T) {
	t.Helper()
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "version "+r.URL.RawQuery) // The probe fails otherwise.
	}))
	t.Cleanup(echo.Close)

	s.write(t, filepath.Join(s.home, "config.toml"), `version = 1
[clusters.db]
kind = "generic"
secrets = ["DECLARED"]
ready = "true"
incarnation = "echo 1"
version = "`+echo.URL+`/?password=${DECLARED}"
restart = "blab"
nodes = { a = {}, b = {}, c = {} }
`)

	s.variables = []string{"DECLARED=" + inVariable + "-declared"}
	defer func() { s.variables = nil }()

	const exitPaused = 8
	s.run(t, exitPaused, "roll", "--cluster", "db", "--yes", "--hook-before", "blab")
	s.run(t, 0, "roll", "abort", "--cluster", "db")
	s.run(t, exitPaused, "roll", "--cluster", "db", "--yes", "--stall=3s")
}

// plantInLogins lets tidal log in to an etcd and to a bucket that refuse it.
func (s *secretSite) plantInLogins(t *testing.T) {
	t.Helper()
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		// S3 repeats a token that it refuses.
		_, _ = fmt.Fprintf(w, "<Error><Code>InvalidToken</Code><Message>no</Message><Token-0>%s</Token-0></Error>", r.Header.Get("X-Amz-Security-Token"))
	}))
	t.Cleanup(refusing.Close)
	s.variables = []string{"AWS_ENDPOINT_URL=" + refusing.URL, "AWS_REGION=here", "AWS_ACCESS_KEY_ID=id"}

	const exitUsage = 2
	importAs := func(user string) []string {
		return s.AsAdmin("etcd", "import", "--from", refusing.URL, "--table=moved", "--yes", "--timeout=2s", "--etcd-user", user)
	}
	s.run(t, exitUsage, importAs("root:"+inVariable)...)
	s.run(t, anyFailure, importAs("root")...)
	s.run(t, anyFailure, "status", "--endpoint", strings.Replace(refusing.URL, "://", "://ada:"+inVariable+"@", 1))
	s.run(t, anyFailure, "backup", "verify", "s3://backups/prod.backup")
}

func (s *secretSite) plantInToken(t *testing.T) {
	t.Helper()
	s.Admin(t, 0, "certs auto on --dir "+s.Certs())
	token := s.Token(t, "certs token client billing=writer --table app")
	s.hidden = append(s.hidden, token[len(token)-16:])
}

// checkRoutes calls each route of the manual at each node, as each role but admin.
func (s *secretSite) checkRoutes(t *testing.T) {
	t.Helper()
	page := s.read(t, "../../../../docs/reference/http-api.md")
	routes := regexp.MustCompile("(?m)^\\| `([A-Z]+) (/\\S+)` \\|").FindAllStringSubmatch(page, -1)
	if len(routes) < 50 {
		t.Fatalf("the manual has only %d routes", len(routes))
	}

	var calls [][2]string
	for _, route := range routes {
		path := strings.NewReplacer("{table}", "app", "{node}", "n1", "{client}", "billing").Replace(route[2])
		for _, id := range []string{"1", "2", "3", "last"} {
			calls = append(calls, [2]string{route[1], regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path, id)})
			if !strings.Contains(path, "{roll}") {
				break
			}
		}
	}
	calls = append(calls, [2]string{http.MethodGet, "/cluster/status?limit=10"}, [2]string{http.MethodGet, "/cluster/events?follow=false"})

	for _, role := range []string{"nobody", "reader", "writer", "admin"} {
		client := &http.Client{Transport: rig.Transport(s.tlsOf(t, role))}
		defer client.CloseIdleConnections()

		var answers strings.Builder
		for _, call := range calls {
			// An admin only looks, because its other calls would change the cluster.
			if role != "admin" || call[0] == http.MethodGet {
				answers.WriteString(answerOf(t, client, call[0], s.URLs()[0]+call[1]))
			}
		}

		if role == "admin" {
			s.checkLacks(t, "an answer to the admin", answers.String())
		} else {
			s.checkLacks(t, "an answer to "+role, answers.String(), inCommand)
		}

		seesRoll := strings.Contains(answers.String(), `"status":"paused"`)
		seesCommand := strings.Contains(answers.String(), inCommand)
		if seesRoll != (role != "nobody") || seesCommand != (role == "admin") {
			t.Errorf("%s sees the paused roll: %t, and its command: %t", role, seesRoll, seesCommand)
		}
	}
}

func (s *secretSite) tlsOf(t *testing.T, role string) *tls.Config {
	t.Helper()
	config := s.TLS.Clone()
	config.Certificates = nil
	config.GetClientCertificate = nil
	if role == "nobody" {
		return config
	}

	files := pki.ClientFiles(s.Certs(), role)
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	config.Certificates = []tls.Certificate{pair}
	return config
}

// answerOf returns the headers and the body of an answer. Of one that never ends, it returns the first seconds.
func answerOf(t *testing.T, client *http.Client, method, url string) string {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	cutOff := time.AfterFunc(time.Second, cancel)
	defer cutOff.Stop()
	body, _ := io.ReadAll(response.Body) // A stream ends with an error.
	return fmt.Sprintln(method, url, response.Header, string(body))
}

// checkFiles reads the logs of the nodes, the operator's journal, and the recorded arguments of all processes.
func (s *secretSite) checkFiles(t *testing.T) {
	t.Helper()
	for _, n := range s.Nodes {
		s.checkLacks(t, "the log of "+n.ID, s.read(t, n.LogFile), inCommand, inRow)
	}

	journals := 0
	err := filepath.WalkDir(s.home, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		text := s.read(t, path)
		s.checkLacks(t, path, text)
		if strings.Contains(text, "${DECLARED}") && entry.Name() != "config.toml" {
			journals++
		}
		return nil
	})
	if err != nil || journals == 0 {
		t.Errorf("%d journals show a hidden secret, %v", journals, err)
	}
}

func (s *secretSite) checkBundle(t *testing.T) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "bundle.tar.gz")
	s.run(t, 0, s.AsAdmin("debug", "bundle", path)...)

	unpacked, err := gzip.NewReader(strings.NewReader(s.read(t, path)))
	if err != nil {
		t.Fatal(err)
	}

	files := 0
	archive := tar.NewReader(unpacked)
	for header, err := archive.Next(); err == nil; header, err = archive.Next() {
		content, _ := io.ReadAll(archive) // Next returns the same error.
		s.checkLacks(t, "the bundle's "+header.Name, string(content), inCommand, inRow)
		files++
	}
	if files < 3*len(s.Nodes) {
		t.Errorf("the bundle has only %d files", files)
	}
}

func (*secretSite) read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (*secretSite) write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}
