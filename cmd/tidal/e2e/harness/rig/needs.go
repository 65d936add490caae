package rig

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/tier"
)

// Need skips the test where a program is not installed.
func Need(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("needs %s, which is not installed", name)
		}
	}
}

// NeedRoot skips the test where it may not make namespaces and file systems.
func NeedRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root, to make namespaces and file systems")
	}
}

// Foreign is like Install, but leaves the test to `make verify`, because most programs take minutes to install.
func Foreign(t *testing.T, name string) string {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	return Install(t, name)
}

// Install returns the path of another project's program or of a release, and installs it if it is missing. CI installs
// only etcd and etcdctl, which Go builds in under a minute.
func Install(t *testing.T, name string) string {
	t.Helper()
	path, err := harness.Install(t.Context(), name)
	if err != nil {
		t.Skipf("needs %s: %v", name, err)
	}
	return path
}

// LaunchForeign runs a server until the test ends.
func LaunchForeign(t *testing.T, name string, args ...string) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	server, err := harness.Start(exec.Command(name, args...), log)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Kill()
		if t.Failed() {
			t.Logf("%s %s:\n%s", name, strings.Join(args, " "), harness.Tail(log, 20))
		}
	})
}

// DownloadPackages returns a folder with the files of some small Debian packages. It installs nothing.
func DownloadPackages(t *testing.T, names ...string) string {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	cmd := exec.Command("apt-get", append([]string{"download", "-qq"}, names...)...)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Skipf("needs Debian's packages %v: %v: %s", names, err, out)
	}
	return cmd.Dir
}
