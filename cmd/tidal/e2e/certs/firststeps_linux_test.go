package certs_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

const (
	workstation = "workstation"
	sftpServer  = "/usr/lib/openssh/sftp-server"
)

// site is a few machines. Each has a network namespace and a home, and resolves the others' names.
type site struct {
	dir     string
	hosts   []string
	network *rig.Network
}

func newSite(t *testing.T, hosts ...string) *site {
	t.Helper()
	rig.Need(t, "scp", "unshare", sftpServer)
	s := &site{dir: t.TempDir(), hosts: hosts, network: rig.NewNetwork(t, len(hosts))}
	files := map[string]string{
		"tidal": "#!/bin/sh\nexec " + rig.Binary(t) + ` "$@"`,
		// The real scp, which reaches a host's home without a login.
		"scp": "#!/bin/sh\nfor target; do :; done\nexec /usr/bin/scp -D \"" + s.dir + `/${target%:}.sftp" "$@"`,
	}
	for i, host := range hosts {
		home := filepath.Join(s.dir, host)
		if err := os.Mkdir(home, 0o700); err != nil {
			t.Fatal(err)
		}
		files["hosts"] += fmt.Sprintln(s.network.Address(i), host)
		files[host+".sftp"] = fmt.Sprintf("#!/bin/sh\nexec %s -d %s", sftpServer, home)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// command returns a line of shell on a host.
func (s *site) command(host, line string) *exec.Cmd {
	words := s.network.Enter(slices.Index(s.hosts, host))
	words = append(words, "unshare", "--mount", "sh", "-c", "mount --bind ../hosts /etc/hosts && exec "+line)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = filepath.Join(s.dir, host)
	cmd.Stdin = strings.NewReader("prod\n") // the answer that the roll asks for
	cmd.Env = []string{"HOME=" + cmd.Dir, "PATH=" + s.dir + ":" + os.Getenv("PATH")}
	return cmd
}

// follow runs a line on the workstation, and then the commands that it prints. It returns all lines with their output.
func (s *site) follow(t *testing.T, line string) (transcript string) {
	t.Helper()
	out, err := s.command(workstation, line).CombinedOutput()
	transcript = "$ " + line + "\n" + string(out)
	if err != nil {
		t.Fatalf("%v\n%s", err, transcript)
	}
	_, steps, _ := strings.Cut(string(out), "next: ")
	for printed := range strings.Lines(strings.ReplaceAll(steps, "\\\n", "")) {
		if !strings.HasPrefix(printed, "  ") {
			continue
		}
		command, _, installs := strings.Cut(strings.TrimSpace(printed), " && ssh ")
		transcript += s.follow(t, command)
		if installs {
			words := strings.Fields(command)
			s.startCopy(t, strings.TrimSuffix(words[3], ":"), filepath.Base(words[2]))
		}
	}
	return transcript
}

// startCopy starts a node from the copy of its folder, in place of the folder's script. That needs systemd, and runs in
// the tests of e2e/deploy.
func (s *site) startCopy(t *testing.T, host, folder string) {
	t.Helper()
	const serve = "tidal serve --config %[1]s/tidal.toml --node-data data --tls-ca %[1]s/bundle.crt --tls-cert %[1]s/tls.crt --tls-key %[1]s/tls.key"
	rig.StartBackground(t, s.command(host, fmt.Sprintf(serve, folder)))
}

func TestPrintedCommandsLeadFromAWildcardToARolledClusterWithAFourthHost(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	s := newSite(t, workstation, "a.db.example.com", "b.db.example.com", "c.db.example.com", "new.db.example.com")
	transcript := s.follow(t, "tidal certs gen --cluster prod --wildcard '*.db.example.com'")
	t.Log(transcript)
	for _, want := range []string{"all nodes share one key", "$ tidal roll --cluster prod\n", "roll 1 is done", "$ tidal top --cluster prod\n", "LEASE", "LAG"} {
		if !strings.Contains(transcript, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
	s.follow(t, "tidal tables create books")
	s.follow(t, "tidal certs gen --cluster prod --wildcard '*.db.example.com' --node d=new.db.example.com")
	rig.Eventually(t, rig.Patience, func() error {
		return s.command(workstation, "tidal rows put books k v --endpoint https://new.db.example.com:8433").Run()
	})
	t.Log(s.follow(t, "tidal status"))

	s.requireNoWarning(t, "idle")
	rig.StartBackground(t, s.command(workstation, "tidal bench --verify --rate 200 --duration 10m"))
	rig.Eventually(t, rig.Patience, func() error {
		// The bench sends its first request once all its tables have owners.
		traffic, err := s.command(workstation, "tidal clients").CombinedOutput()
		if !strings.Contains(string(traffic), "bench-") {
			return errors.Join(err, fmt.Errorf("the bench has not begun:\n%s", traffic))
		}
		return nil
	})
	s.requireNoWarning(t, "busy")
}

// requireNoWarning runs the commands of a monitor and of a timer. A warning that a healthy cluster earns teaches people to
// ignore all warnings.
func (s *site) requireNoWarning(t *testing.T, state string) {
	t.Helper()
	for _, line := range []string{"status", "check", "certs check", "certs renew", "certs renew --all", "roll --yes --settle 1s", "status"} {
		output, err := s.command(workstation, "tidal "+line+" --cluster prod").CombinedOutput()

		// This warning reports a measured time, so an overloaded machine earns it rightly.
		judged := regexp.MustCompile(`(?m)^.*clients waited .* for its restart.*$`).ReplaceAllString(string(output), "")
		if err != nil || harness.FirstWarning(judged) != "" {
			t.Errorf("%s: tidal %s: %v\n%s", state, line, err, output)
		}
	}
}
