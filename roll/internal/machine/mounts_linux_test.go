package machine_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/machine"
)

// bootedShell runs the real scripts in a mount namespace of their own, after some commands that stand for a boot.
type bootedShell struct{ dir, boot string }

func (bootedShell) Fill(command string) (string, error) { return command, nil }

func (s bootedShell) Run(ctx context.Context, line string, _ time.Duration) machine.Result {
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", line)
	if s.boot != "" {
		cmd = exec.CommandContext(ctx, "unshare", "--map-root-user", "--mount", "/bin/sh", "-ec", s.boot+"\n"+line)
	}
	cmd.Dir = s.dir
	cmd.Env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "LIBMOUNT_FSTAB=" + filepath.Join(s.dir, "fstab")}

	output, err := cmd.CombinedOutput()
	return machine.Result{Stdout: string(output), Err: err, FailureOutput: string(output), FailureSummary: string(output)}
}

// folderWithSystemd returns a folder with stand-ins for ssh and for systemctl.
func folderWithSystemd(t *testing.T, answers string) string {
	t.Helper()
	shell := fakeShell{dir: t.TempDir()}
	shell.write(t, "ssh", "#!/bin/sh\n"+`for command; do :; done; sh -c "$command"`)
	shell.write(t, "systemctl", "#!/bin/sh\nfor unit; do :; done\ncase $2:$unit in\n"+answers+"\nesac")
	return shell.dir
}

func machineAfterBoot(t *testing.T, dir, boot string) machine.Machine {
	t.Helper()
	if err := exec.CommandContext(t.Context(), "unshare", "--map-root-user", "--mount", "true").Run(); err != nil {
		t.Skip("needs a mount namespace:", err)
	}
	return machine.New(bootedShell{dir: dir, boot: `disk() { mkdir -p "$1"; mount -t "${2:-tmpfs}" -o "${3:-rw}" "disk$$" "$1"; }; ` + boot})
}

func namesLostBetween(t *testing.T, dir string, before, after facts.Set) string {
	t.Helper()
	if unread := slices.Concat(before.Unread, after.Unread); len(unread) > 0 {
		t.Fatal(unread)
	}

	var lost []string
	for _, fact := range before.Facts {
		if !slices.Contains(after.Facts, fact) && strings.Contains(fact.Name, dir) {
			lost = append(lost, strings.ReplaceAll(fact.Name, dir, ""))
		}
	}
	return strings.Join(lost, "; ")
}

func TestFileSystemMustReturnFromAReboot(t *testing.T) {
	const ofContainer = "disk containers/0123456789abcdef0123456789abcdef/shm; disk kubelet/pods/one"
	for _, c := range []struct{ before, after, lost string }{
		{"disk data", "disk new; disk data", ""},
		{"disk 'my data'", ":", `the tmpfs file system at /my\x20data; the right to write to /my\x20data`},
		{"disk data", "disk data ramfs", "the tmpfs file system at /data"},
		{"disk data", "disk data tmpfs ro", "the right to write to /data"},
		{ofContainer, ":", ""},
	} {
		dir := folderWithSystemd(t, "")
		before := machineAfterBoot(t, dir, c.before).Facts(t.Context(), "a")
		if lost := namesLostBetween(t, dir, before, machineAfterBoot(t, dir, c.after).Facts(t.Context(), "a")); lost != c.lost {
			t.Errorf("from %q to %q, the machine has lost %q", c.before, c.after, lost)
		}
	}
}

func TestFolderMustReturnOnItsFileSystem(t *testing.T) {
	const linked = "disk volume; mkdir volume/db; ln -sfn volume/db data"
	for after, isLost := range map[string]bool{
		linked:                         false,
		linked + "; disk volume/db":    true,
		"disk volume":                  true,
		"disk new; ln -sfn new data":   true,
		linked + "; disk volume/other": false,
	} {
		dir := folderWithSystemd(t, "")
		folders := map[string]string{"data folder": dir + "/data", "archive": "/no/such/folder"}

		before := machineAfterBoot(t, dir, linked).FolderFacts(t.Context(), folders)
		lost := namesLostBetween(t, dir, before, machineAfterBoot(t, dir, after).FolderFacts(t.Context(), folders))
		if (lost == "its data folder on the tmpfs file system at /volume") != isLost {
			t.Errorf("after %q, the node has lost %q", after, lost)
		}
	}
}

func TestMountThatNoBootMakesIsNamed(t *testing.T) {
	dir := folderWithSystemd(t, `*Timestamp*:multi-user.target) echo 100 ;;
*Timestamp*:*/by-hand | *Timestamp*:*/listed | *Timestamp*:*/noauto | *Timestamp*:*/with-unit) echo 200 ;;
*Timestamp*) echo 50 ;;
*SourcePath:*/unlisted) echo /etc/fstab ;;
*UnitFileState:*/with-unit) echo enabled ;;`)
	fakeShell{dir: dir}.write(t, "fstab", fmt.Sprintf("none %[1]s/listed/ tmpfs defaults 0 0\nnone %[1]s/noauto tmpfs noauto 0 0\n", dir))

	booted := machineAfterBoot(t, dir, "for name in by-hand listed noauto with-unit unlisted by-initramfs; do disk $name; done")
	targets, err := booted.MountsNotMadeAtBoot(t.Context())
	if got := strings.ReplaceAll(fmt.Sprint(targets, err), dir, ""); got != "[/by-hand /noauto /unlisted] <nil>" {
		t.Errorf("got %s", got)
	}
}

func TestProcessIsDescribedWithItsOwnPorts(t *testing.T) {
	// The kernel's own choice would be a random port, which does not count.
	var listener net.Listener
	port := 20000
	for ; listener == nil; port++ {
		listener, _ = net.Listen("tcp", fmt.Sprint("127.0.0.1:", port+1))
	}
	defer listener.Close()
	socket, err := listener.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()

	server := exec.CommandContext(t.Context(), "sleep", "600")
	server.ExtraFiles = []*os.File{socket}
	if err = server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() })

	dir := folderWithSystemd(t, fmt.Sprintf("*MainPID*:db) echo MainPID=%d; echo LoadState=loaded ;;", server.Process.Pid))
	read, err := machine.OfRecipe(bootedShell{dir: dir}, "ssh", "db").ReadInputs(t.Context(), machine.InputRequest{Unit: "db"})
	if got, want := fmt.Sprint(read.Process.Addresses, err), fmt.Sprintf("map[%d:[0100007F]] <nil>", port); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
