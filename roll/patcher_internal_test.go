//go:build unix

package roll

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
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

// A note at each attempt would hide the wait, because a log gets a line about a wait only when nothing else is printed.
func TestInstallationThatWaitsForALockIsAnnouncedOnce(t *testing.T) {
	programs := t.TempDir()
	t.Setenv("PATH", programs)
	if err := os.WriteFile(filepath.Join(programs, "ssh"), []byte(sshToLockedMachine), 0o700); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		var notes []string
		permit := func(context.Context) error { return nil }
		patching := &patcher{driver: &Exec{}, checkStop: permit, emit: func(e Event) { notes = append(notes, e.Note) }}

		if err := patching.patch(t.Context(), Node{ID: "a", Address: "a.example.com:2379"}, nil, permit); err != nil {
			t.Fatal(err)
		}

		const wait = "waiting for another package manager on its machine to release its lock"
		want := []string{"its machine is being patched", "the downloads are complete, and the installation begins", wait, wait}
		if !slices.Equal(notes, want) {
			t.Errorf("the notes are %q, want %q", notes, want)
		}
	})
}
