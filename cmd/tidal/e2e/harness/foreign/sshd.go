package foreign

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// SSHD is a real sshd on the loopback addresses of a cluster's nodes. Its sessions have a fake systemctl.
type SSHD struct {
	Dir string
}

// StartSSHD starts an sshd on these hosts, whose sessions have the given script as their systemctl.
func StartSSHD(t *testing.T, hosts []string, systemctl string) *SSHD {
	t.Helper()
	s := &SSHD{Dir: t.TempDir()}
	in := func(name string) string { return filepath.Join(s.Dir, name) }
	for _, key := range []string{"host", "user"} {
		if out, err := exec.Command(Tool(t, "ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", in(key)).CombinedOutput(); err != nil {
			t.Fatalf("ssh-keygen: %v\n%s", err, out)
		}
	}
	public, err := os.ReadFile(in("user.pub"))
	if err != nil {
		t.Fatal(err)
	}
	host, err := os.ReadFile(in("host.pub"))
	if err != nil {
		t.Fatal(err)
	}
	who, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(rig.FreePorts(t, 1)[0])
	conf := fmt.Sprintf("Port %s\nHostKey %s\nPidFile none\nAuthorizedKeysFile %s\nStrictModes no\nUsePAM no\nPasswordAuthentication no\nPermitRootLogin yes\n",
		port, in("host"), in("authorized"))
	// With the user's own home, each login would run that user's .bashrc, which can be slow or hang.
	conf += fmt.Sprintf("SetEnv PATH=%[1]s:/usr/bin:/bin HOME=%[1]s TIDAL_NODE_DRAIN_DELAY=0s\n", in("remote"))
	conf += "KexAlgorithms curve25519-sha256\n" // The default takes much more CPU time for each login.
	conf += "ListenAddress " + strings.Join(hosts, "\nListenAddress ") + "\n"
	var knownHosts strings.Builder
	for _, at := range hosts {
		fmt.Fprintf(&knownHosts, "[%s]:%s %s", at, port, host)
	}
	for _, dir := range []string{"remote", "local"} {
		if err := os.Mkdir(in(dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	WriteFile(t, in("authorized"), string(public), 0o600)
	WriteFile(t, in("known"), knownHosts.String(), 0o600)
	WriteFile(t, in("sshd_config"), conf, 0o600)
	WriteFile(t, in("ssh_config"), fmt.Sprintf("Host *\nPort %s\nUser %s\nIdentityFile %s\nIdentitiesOnly yes\nUserKnownHostsFile %s\nStrictHostKeyChecking yes\n",
		port, who.Username, in("user"), in("known")), 0o600)
	// The real ssh, with a configuration outside the home directory.
	WriteFile(t, in("local/ssh"), fmt.Sprintf("#!/bin/sh\nexec %s -F %s \"$@\"\n", Tool(t, "ssh"), in("ssh_config")), 0o700)
	WriteFile(t, in("remote/sudo"), "#!/bin/sh\n[ \"$1\" != -n ] || shift\nexec \"$@\"\n", 0o700)
	WriteFile(t, in("remote/systemctl"), systemctl, 0o700)
	if os.Getuid() == 0 { // sshd does not create this directory itself
		if err := os.MkdirAll("/run/sshd", 0o755); err != nil {
			t.Fatal(err)
		}
	}
	rig.LaunchForeign(t, Tool(t, "sshd"), "-D", "-e", "-f", in("sshd_config"))
	for _, at := range hosts {
		rig.Eventually(t, rig.Patience, func() error {
			conn, err := net.DialTimeout("tcp", net.JoinHostPort(at, port), time.Second)
			if err == nil {
				_ = conn.Close()
			}
			return err
		})
	}
	return s
}
