package machine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/machine"
)

// patchedMachine runs the real scripts with stand-ins for the package managers. Its login prints a greeting. The Debian
// systems of e2e/deploy have the real programs.
type patchedMachine struct {
	fakeShell

	machine.Machine
}

// aptGet notes each call, and runs the file install.sh in place of the packages' own scripts.
const aptGet = `#!/bin/sh
case $* in
update*) stage=update ;;
*--download-only*) stage=download ;;
*--simulate* | -qq*) exit 0 ;;
*) stage=install ;;
esac
echo $stage >>DIR/calls
[ ! -e DIR/$stage.sh ] || . DIR/$stage.sh`

func newPatchedMachine(t *testing.T, files map[string]string) patchedMachine {
	t.Helper()
	shell := fakeShell{dir: t.TempDir()}
	all := map[string]string{
		"ssh":         "#!/bin/sh\n" + `for command; do :; done; echo Welcome; echo $$ >DIR/login; eval "exec $command"`,
		"apt-get":     aptGet,
		"apt-config":  "#!/bin/sh",
		"dnf":         "#!/bin/sh\necho dnf >>DIR/calls",
		"lslocks":     "#!/bin/sh",
		"systemd-run": "#!/bin/sh\nexit 1",
		"systemctl":   "#!/bin/sh\n" + `case $* in *InvocationID*) echo 1f ;; show*) ;; *) echo "systemctl $*" >>DIR/calls ;; esac`,
		"dpkg/status": "Package: libc6",
	}
	for _, source := range []map[string]string{all, files} {
		for name, content := range source {
			shell.write(t, name, strings.ReplaceAll(content, "DIR", shell.dir))
		}
	}
	return patchedMachine{fakeShell: shell, Machine: machine.New(shell)}
}

func (m patchedMachine) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(m.dir, name)) // A missing file counts as empty.
	return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", ", ")
}

var errWouldWait = errors.New("the test has ended the wait")

// patchOnce makes one attempt, and returns what it would wait for.
func (m patchedMachine) patchOnce(ctx context.Context, beforeInstall func(context.Context) error) (waitsFor string, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	err = m.Patch(ctx, machine.PatchOptions{
		RollBegan:      time.Now().Add(-time.Hour),
		ProtectedUnits: []string{"db", "store@a.service"},
		OnStart:        func() {},
		OnWait: func(what string) {
			waitsFor = what
			cancel(errWouldWait)
		},
		CheckStop:     context.Cause,
		BeforeInstall: beforeInstall,
	})
	return waitsFor, err
}

func permitInstall(context.Context) error { return nil }

func awaitCondition(t *testing.T, holds func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute) // A cleanup may wait too.
	defer cancel()

	for !holds() {
		if !sleep.For(ctx, 10*time.Millisecond) {
			t.Fatal("the condition has not come to hold")
		}
	}
}

func TestPatchInstallsOnlyWhatTheRollPermitsAfterTheDownload(t *testing.T) {
	host := newPatchedMachine(t, nil)
	refusal := errors.New("another node has failed")

	_, err := host.patchOnce(t.Context(), func(context.Context) error { return refusal })
	if calls := host.read("calls"); !errors.Is(err, refusal) || calls != "update, download" {
		t.Errorf("after a refusal, the calls are %q: %v", calls, err)
	}

	_, err = host.patchOnce(t.Context(), permitInstall)
	if calls := host.read("calls"); err != nil || calls != "update, download, update, download, install" {
		t.Errorf("the calls are %q: %v", calls, err)
	}
}

func TestPatchUsesDnfWhereAptManagesNothing(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"dpkg/status": ""})
	if _, err := host.patchOnce(t.Context(), permitInstall); err != nil || host.read("calls") != "dnf, dnf" {
		t.Errorf("the calls are %q: %v", host.read("calls"), err)
	}
}

// dnfWithoutRepository drops the repository that it cannot reach, unless the setting of each repository is overridden.
const dnfWithoutRepository = `#!/bin/sh
case $* in *'--setopt=*.skip_if_unavailable=False'*) echo 'Error: Failed to download metadata'; exit 1 ;; esac`

func TestDnfMayNotSkipARepository(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"dpkg/status": "", "dnf": dnfWithoutRepository})
	if _, err := host.HasPendingUpgrades(t.Context()); !errors.Is(err, machine.ErrPackageManagerFails) {
		t.Errorf("the question gives %v", err)
	}

	_, err := host.patchOnce(t.Context(), func(context.Context) error {
		t.Error("the download has succeeded")
		return nil
	})
	if err == nil {
		t.Error("the patch has succeeded")
	}

	host.write(t, "dnf", "#!/bin/sh")
	_, err = host.patchOnce(t.Context(), func(context.Context) error {
		host.write(t, "dnf", dnfWithoutRepository)
		return nil
	})
	if err == nil {
		t.Error("the installation has succeeded")
	}
}

func TestDnf5IsNotLeftWaitingForItsLock(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"dpkg/status": "", "lslocks": "#!/bin/sh\necho /var/lib/dnf/system-repo.lock"})
	if isPending, err := host.HasPendingUpgrades(t.Context()); !isPending || err != nil {
		t.Errorf("the question gives %t: %v", isPending, err)
	}

	if waitsFor, _ := host.patchOnce(t.Context(), permitInstall); !strings.Contains(waitsFor, "lock") || host.read("calls") != "" {
		t.Errorf("the patch waits for %q, after the calls %q", waitsFor, host.read("calls"))
	}
}

func TestPatchWaitsOnlyForALock(t *testing.T) {
	const otherFailure = "E: dpkg was interrupted"
	for _, message := range []string{
		"E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 7",
		"E: Sperre /var/lib/apt/lists/lock konnte nicht erlangt werden",
		"Error: RPMDB already locked by 7",
		"Failed to obtain rpm transaction lock. Another transaction is in progress.",
		"error: can't create transaction lock on /var/lib/rpm/.rpm.lock (try it again)",
		otherFailure,
	} {
		isLock := message != otherFailure
		host := newPatchedMachine(t, map[string]string{"install.sh": "cat DIR/message; exit 100", "message": message})
		waitsFor, err := host.patchOnce(t.Context(), permitInstall)
		if err == nil || strings.Contains(waitsFor, "lock") != isLock || errors.Is(err, machine.ErrPatchUnseen) {
			t.Errorf("after %q, the patch waits for %q: %v", message, waitsFor, err)
		}
	}
}

func TestPatchOutlivesItsLoginAndItsFailureIsPickedUp(t *testing.T) {
	const killLoginAndWait = `kill -KILL -$(cat DIR/login); until [ -e DIR/go-on ]; do sleep 0.02; done; rm DIR/install.sh; echo broken; exit 100`
	host := newPatchedMachine(t, map[string]string{
		"install.sh": killLoginAndWait,
		"ssh": "#!/bin/sh\n" + `for command; do :; done; setsid -w sh -c 'echo $$ >DIR/login; eval "exec $1"' sh "$command"
			code=$?; [ $code != 137 ] && [ $code != 9 ] || code=255; exit $code`,
	})
	letGoOn := func() { host.write(t, "go-on", "") }
	defer letGoOn()

	for _, want := range []string{"ssh to reach its machine", "the patch that is still running"} {
		if waitsFor, err := host.patchOnce(t.Context(), permitInstall); !strings.HasPrefix(waitsFor, want) || !errors.Is(err, machine.ErrPatchUnseen) {
			t.Fatalf("the patch waits for %q, want %q: %v", waitsFor, want, err)
		}
	}
	if isPatching, err := host.IsPatching(t.Context()); !isPatching {
		t.Errorf("the machine denies its patch: %v", err)
	}

	letGoOn()
	awaitCondition(t, func() bool {
		isPatching, err := host.IsPatching(t.Context())
		return err == nil && !isPatching
	})
	if isPending, err := host.HasPendingUpgrades(t.Context()); !isPending {
		t.Errorf("a resumed roll would skip the machine: %v", err)
	}

	_, err := host.patchOnce(t.Context(), permitInstall)
	if ended, hasExited := errors.AsType[*exec.ExitError](err); !hasExited || ended.ExitCode() != 100 {
		t.Errorf("the result that nobody has seen is %v", err)
	}
	if _, err = host.patchOnce(t.Context(), permitInstall); err != nil || strings.Count(host.read("calls"), "install") != 2 {
		t.Errorf("afterwards the calls are %q: %v", host.read("calls"), err)
	}
}

func TestDaemonThatAPackageStartsDoesNotHoldThePatchesLock(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"install.sh": "sleep 60 & echo $! >DIR/daemon"})
	_, err := host.patchOnce(t.Context(), permitInstall)
	if pid, parseErr := strconv.Atoi(host.read("daemon")); parseErr == nil {
		defer syscall.Kill(pid, syscall.SIGKILL)
	}

	if isPatching, askErr := host.IsPatching(t.Context()); isPatching || errors.Join(err, askErr) != nil {
		t.Errorf("the patch still runs: %v", errors.Join(err, askErr))
	}
}

func TestPackageCannotRestartTheUnitsOfTheRoll(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{
		"install.sh": `export DPKG_MAINTSCRIPT_PACKAGE=db-server
			systemctl --quiet restart db.service; systemctl stop db other; systemctl try-restart 'store@*'; systemctl restart store@b
			systemctl start db; systemctl daemon-reload; deb-systemd-invoke restart db.socket; deb-systemd-invoke restart dbus`,
		"deb-systemd-invoke": "#!/bin/sh\necho invoke $* >>DIR/calls",
	})

	_, err := host.patchOnce(t.Context(), permitInstall)
	const want = "update, download, install, systemctl stop other, systemctl restart store@b, systemctl start db, systemctl daemon-reload, invoke restart dbus"
	if calls := host.read("calls"); err != nil || calls != want {
		t.Errorf("the calls are %q: %v", calls, err)
	}

	// The restart is only put off, until the unit has another invocation.
	host.write(t, "proc/7/cgroup", "0::/system.slice/db.service")
	host.write(t, "proc/7/maps", "00-01 r-xp 0 0:0 5 /missing")
	for invocation, file := range map[string]string{"1f": "package db-server", "2e": ""} {
		host.write(t, "systemctl", "#!/bin/sh\ncase $* in *ControlGroup*) echo /system.slice/db.service ;; *InvocationID*) echo "+invocation+" ;; esac")
		if got, askErr := host.ReplacedFile(t.Context(), "db"); got != file || askErr != nil {
			t.Errorf("the invocation %s runs %q: %v", invocation, got, askErr)
		}
	}
}

func TestServicesWithReplacedFilesAreNamed(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{
		"proc/1/cgroup": "0::/system.slice/pooler.service", "proc/1/maps": "00-01 r-xp 0 0:0 5 /usr/lib64/libssl.so.3;65f3a0c1 (deleted)",
		"proc/2/cgroup": "0::/system.slice/overlay.service", "proc/2/maps": "00-01 r-xp 0 0:0 1 /bin/sh",
		"proc/3/cgroup": "0::/system.slice/jit.service", "proc/3/maps": "00-01 r-xp 0 0:0 5 /memfd:code (deleted)",
		"proc/4/cgroup": "0::/system.slice/data.service", "proc/4/maps": "00-01 rw-p 0 0:0 5 /var/lib/data (deleted)",
		"systemctl": "#!/bin/sh\ncase $* in *ControlGroup*) echo /system.slice/pooler.service ;; esac",
	})

	if services, err := host.ServicesWithReplacedFiles(t.Context()); !slices.Equal(services, []string{"overlay.service", "pooler.service"}) {
		t.Errorf("the services are %q: %v", services, err)
	}
	if file, err := host.ReplacedFile(t.Context(), "pooler"); file != "/usr/lib64/libssl.so.3" {
		t.Errorf("the file is %q: %v", file, err)
	}
}

func TestAutomaticUpdatesCountOnlyIfTheyInstall(t *testing.T) {
	const periodic = "#!/bin/sh\necho interval=1"
	onlyTimer := func(name string) string { return "#!/bin/sh\n[ $3 = " + name + " ]" }
	withDnf5 := func(saysNo, saysYes string) map[string]string {
		return map[string]string{"dpkg/status": "", "systemctl": onlyTimer("dnf5-automatic.timer"), saysNo: "apply_updates = no", saysYes: "apply_updates = yes"}
	}
	cases := []struct {
		files map[string]string
		timer string
	}{
		{map[string]string{"apt-config": periodic, "unattended-upgrade": "", "systemctl": onlyTimer("apt-daily-upgrade.timer")}, "apt-daily-upgrade.timer"},
		{map[string]string{"apt-config": periodic, "unattended-upgrade": "", "systemctl": onlyTimer("apt-daily.timer")}, ""},
		{map[string]string{"unattended-upgrade": "", "systemctl": onlyTimer("apt-daily-upgrade.timer")}, ""},
		{map[string]string{"dpkg/status": "", "systemctl": onlyTimer("dnf-automatic-install.timer")}, "dnf-automatic-install.timer"},
		{map[string]string{"dpkg/status": "", "systemctl": onlyTimer("dnf-automatic.timer"), "dnf.d/automatic.conf": "apply_updates = no"}, ""},
		{map[string]string{"dpkg/status": "", "systemctl": onlyTimer("dnf5-automatic.timer"), "dnf.d/automatic.conf": "apply_updates=True"}, "dnf5-automatic.timer"},
		{withDnf5("dnf.d/automatic.conf", "dnf.d/automatic.conf.d/1.conf"), "dnf5-automatic.timer"},
		{withDnf5("dnf.d/automatic.conf.d/2.conf", "dnf.d/automatic.conf.d/1.conf"), ""},
		{withDnf5("dnf.d/automatic.conf", "dnf.d/automatic.conf.d/1.off"), ""},
		{withDnf5("dnf5/dnf5-plugins/automatic.conf", "dnf5/dnf5-plugins/automatic.conf.d/1.conf"), "dnf5-automatic.timer"},
		{withDnf5("dnf5/dnf5-plugins/automatic.conf.d/1.conf", "dnf.d/dnf5-plugins/automatic.conf"), "dnf5-automatic.timer"},
		{withDnf5("dnf.d/automatic.conf", "dnf5/dnf5-plugins/automatic.conf"), ""},
	}
	for _, c := range cases {
		if timer, err := newPatchedMachine(t, c.files).TimerOfAutomaticUpdates(t.Context()); timer != c.timer || err != nil {
			t.Errorf("%q gives %q: %v", c.files, timer, err)
		}
	}
}

func TestComingVersionIsThatOfTheInstalledProgramOrOfItsUpgrade(t *testing.T) {
	host := unitWith(t, map[string]string{
		"MainPID":     "7",
		"proc/7/maps": "",
		"readlink":    "#!/bin/sh\necho 'DIR/server (deleted)'",
		"server":      "#!/bin/sh\necho server Version: 3.5.21; echo Go Version: go1.26.8",
		"setpriv":     "#!/bin/sh\nshift 3; exec \"$@\"",
		"dpkg/status": "Package: libc6",
		"dpkg-query":  "#!/bin/sh\necho db-server: /usr/bin/server",
		"apt-get":     "#!/bin/sh\necho 'Inst db-server-tools [1.0.0] (2.0.0 Debian)'; echo 'Inst db-server [3.5.21-1] (5:3.7.3-2 Debian [amd64])'",
	})

	for includesUpgrades, want := range map[bool]string{false: "3.5.21", true: "3.7.3"} {
		if version, err := host.ComingVersion(t.Context(), "serv*", includesUpgrades); version != want {
			t.Errorf("with upgrades %t, the version is %q: %v", includesUpgrades, version, err)
		}
	}
	if version, err := host.ComingVersion(t.Context(), "etcd", false); err == nil {
		t.Errorf("another program was asked, and has the version %s", version)
	}
}

func TestPatchThatWouldFailIsKnownBeforeItBegins(t *testing.T) {
	for message, want := range map[string]string{
		"Get:1 file:/srv\nE: Failed to fetch a\nE: Some index files failed": "false its package manager fails: E: Failed to fetch a E: Some index files failed",
		"E: Could not get lock /var/lib/dpkg/lock-frontend":                 "true <nil>",
	} {
		host := newPatchedMachine(t, map[string]string{"apt-get": "#!/bin/sh\necho '" + message + "' >&2; exit 100"})
		if got := fmt.Sprintln(host.HasPendingUpgrades(t.Context())); got != want+"\n" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUpgradesThatAptLeavesOutAreNamed(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"apt-mark": "#!/bin/sh\necho libc\necho zlib1g", "apt-get": `#!/bin/sh
echo 'The following packages have been kept back:'
case $* in *Always-Include-Phased-Updates=true*) ;; *) echo '  phased' ;; esac
echo '  etcd-server libc6
  zlib1g
The following upgrades have been deferred due to phasing:
  grub
The following packages will be upgraded:
  curl'`})
	if packages, err := host.KeptBackPackages(t.Context()); fmt.Sprint(packages, err) != "[etcd-server libc6] <nil>" {
		t.Errorf("got %q, %v", packages, err)
	}
}

func TestUnitIsProtectedUnderAllItsNames(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{
		"systemctl":  "#!/bin/sh\n" + `case $* in *Names*db) echo db.service db-server.service ;; show*) ;; *) echo "systemctl $*" >>DIR/calls ;; esac`,
		"install.sh": "systemctl restart db-server other",
	})
	if _, err := host.patchOnce(t.Context(), permitInstall); err != nil || !strings.HasSuffix(host.read("calls"), "systemctl restart other") {
		t.Errorf("the calls are %q: %v", host.read("calls"), err)
	}
}

func TestPatchThatLeavesNoResultSaysSo(t *testing.T) {
	// A full disk lets the job create its result, and not write it.
	host := newPatchedMachine(t, map[string]string{"install.sh": "ln -s /dev/null DIR/tidal-patch/result"})
	_, err := host.patchOnce(t.Context(), permitInstall)

	if output := host.read("output"); err == nil || !strings.Contains(output, "E: the patch was killed, or the disk") {
		t.Errorf("the patch has ended with %v: %s", err, output)
	}
}

func TestMachineThatSSHNeverReachedIsNotSaidToBePatching(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"ssh": "#!/bin/sh\nexit 255"})
	waitsFor, err := host.patchOnce(t.Context(), permitInstall)
	if err == nil || waitsFor != "" || errors.Is(err, machine.ErrPatchUnseen) {
		t.Errorf("the patch waits for %q: %v", waitsFor, err)
	}
}

func TestInterruptedRollAwaitsTheInstallationThatItHasPermitted(t *testing.T) {
	host := newPatchedMachine(t, nil)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	_, err := host.patchOnce(ctx, func(context.Context) error {
		interrupt()
		return nil
	})
	if calls := host.read("calls"); err != nil || calls != "update, download, install" {
		t.Errorf("the calls are %q: %v", calls, err)
	}
}

func TestUnseenFailureOfAnEarlierRollDoesNotFailThisPatch(t *testing.T) {
	host := newPatchedMachine(t, map[string]string{"tidal-patch/unreported": "", "tidal-patch/result": "100", "tidal-patch/log": "E: broken"})
	beforeThisRoll := time.Now().Add(-24 * time.Hour)
	if err := os.Chtimes(filepath.Join(host.dir, "tidal-patch/log"), beforeThisRoll, beforeThisRoll); err != nil {
		t.Fatal(err)
	}

	_, err := host.patchOnce(t.Context(), permitInstall)
	if calls := host.read("calls"); err != nil || calls != "update, download, install" {
		t.Errorf("the calls are %q: %v", calls, err)
	}
}
