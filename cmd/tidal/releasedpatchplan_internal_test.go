//go:build unix

package main

import (
	"archive/zip"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/internal/shell"
)

// recordingSSH stands in for ssh, and runs nothing. It notes each patch and reboot in a file, and
// refuses the reboot, so that the roll pauses without waiting for the machine.
const recordingSSH = `#!/bin/sh
case $* in
*TimeoutStopUSec*) echo 90s ;;
*' sh install '*) echo patch >>"$0.calls" ;;
*"systemctl reboot"*) echo reboot >>"$0.calls"; exit 1 ;;
esac
`

// A plan may store the text of a preset's command instead of its name. If a later release took that
// text for an ordinary command, it would reboot without the checks that follow the patch.
func TestReleasedPatchPlansAreStillTreatedAsThePreset(t *testing.T) {
	records, err := filepath.Glob(releasedDir + "/*/patch-plan.zip")
	if err != nil || len(records) == 0 {
		t.Fatalf("no release has recorded a plan: %v", err)
	}
	for _, path := range records {
		t.Run(filepath.Base(filepath.Dir(path)), func(t *testing.T) {
			programs := t.TempDir()
			t.Setenv("PATH", programs)
			// The site runs in real time, because a roll listens for signals.
			s := newSite(t)
			s.check(os.WriteFile(filepath.Join(programs, "ssh"), []byte(recordingSSH), 0o700))
			s.adoptRecordedPlan(path)

			const signsOfPreset = `(?s)kill-time +ok.*hosts +ok.*is being patched.*the installation begins.*was not restarted`
			s.expect("roll --plan DIR/plan.json --yes --verbose", int(shell.ExitPaused), signsOfPreset)
			calls, err := os.ReadFile(filepath.Join(programs, "ssh.calls"))
			if string(calls) != "patch\nreboot\n" {
				t.Errorf("ssh was called for %q, want a patch and then a reboot: %v", calls, err)
			}
		})
	}
}

// adoptRecordedPlan saves a release's plan as plan.json, for a roll of node c. A plan is valid only for
// the processes that it was made for, so it gets the identities of the site. Its command stays.
func (s *site) adoptRecordedPlan(path string) {
	s.Helper()
	fieldsOfPlan := func(folder fs.FS) (fields map[string]json.RawMessage) {
		text, err := fs.ReadFile(folder, "plan.json")
		s.check(err)
		s.check(json.Unmarshal(text, &fields))
		return fields
	}
	archive, err := zip.OpenReader(path)
	s.check(err)
	defer archive.Close()
	recorded := fieldsOfPlan(archive)

	s.do("roll --dry-run --driver manual --only c --out DIR/plan.json")
	current := fieldsOfPlan(os.DirFS(s.dir))
	for _, field := range []string{"cluster_id", "nodes", "tables"} {
		recorded[field] = current[field]
	}
	var options map[string]json.RawMessage
	s.check(json.Unmarshal(recorded["options"], &options))
	options["only"] = json.RawMessage(`["c"]`)
	options["stall"] = json.RawMessage("20000000000") // 20 s: a failing test must not wait 15 minutes for a reboot
	recorded["options"], err = json.Marshal(options)
	s.check(err)

	text, err := json.Marshal(recorded)
	s.check(err)
	s.check(os.WriteFile(filepath.Join(s.dir, "plan.json"), text, 0o600))
}
