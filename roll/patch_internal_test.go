//go:build unix

package roll

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"tidal/roll/clusterview"
)

// sshToLockedMachine stands in for ssh. Its first two installations meet the lock of another dnf.
const sshToLockedMachine = `#!/bin/sh
case $* in *' sh install '*) ;; *) exit 0 ;; esac
for attempt in first second; do
	[ -e "$0.$attempt" ] && continue
	: >"$0.$attempt"
	echo 'Error: RPMDB already locked by 7'
	exit 1
done
`

// installSSHToLockedMachine returns the path of that stand-in, which is then the only program in the PATH.
func installSSHToLockedMachine(t *testing.T) string {
	t.Helper()

	path := filepath.Join(t.TempDir(), "ssh")
	t.Setenv("PATH", filepath.Dir(path))
	if err := os.WriteFile(path, []byte(sshToLockedMachine), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestPatchInstallsNothingIfTheChecksRefuseAfterTheDownload(t *testing.T) {
	ssh := installSSHToLockedMachine(t)
	refusal := errors.New("another node is down")
	refuse := func(context.Context) error { return refusal }
	patching := &patcher{driver: &Exec{}, checkStop: refuse, emit: func(Event) {}}

	err := patching.patch(t.Context(), clusterview.Node{ID: "a", Address: "a.example.com:2379"}, nil, refuse)

	if !errors.Is(err, refusal) {
		t.Errorf("the patch has ended with %v, want the refusal", err)
	}
	if _, err = os.Stat(ssh + ".first"); err == nil {
		t.Error("the patch has tried to install")
	}
}

// A note at each attempt would hide the wait, because a log gets a line about a wait only when nothing else is printed.
func TestInstallationThatWaitsForALockIsAnnouncedOnce(t *testing.T) {
	installSSHToLockedMachine(t)

	synctest.Test(t, func(t *testing.T) {
		var notes []string
		permit := func(context.Context) error { return nil }
		patching := &patcher{driver: &Exec{}, checkStop: permit, emit: func(e Event) { notes = append(notes, e.Note) }}

		if err := patching.patch(t.Context(), clusterview.Node{ID: "a", Address: "a.example.com:2379"}, nil, permit); err != nil {
			t.Fatal(err)
		}

		const wait = "waiting for another package manager on its machine to release its lock"
		want := []string{"its machine is being patched", "the downloads are complete, and the installation begins", wait, wait}
		if !slices.Equal(notes, want) {
			t.Errorf("the notes are %q, want %q", notes, want)
		}
	})
}
