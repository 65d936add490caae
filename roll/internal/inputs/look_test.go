package inputs_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll/internal/inputs"
	"tidal/roll/internal/machine"
	"tidal/roll/pending"
)

// fakeMachine has one unit, whose process has read the files that existed at its start. Each step takes a minute.
type fakeMachine struct {
	now     time.Time
	process machine.Process
	files   map[string]machine.File
	// folder keeps the memory, which each look opens anew as a new command would.
	folder string
	logins int
	// afterLogin runs once, between two readings.
	afterLogin func()
}

const (
	unitFile  = "/etc/systemd/system/db.service"
	variables = "/etc/default/db"
	config    = "/etc/db.conf"
)

func startedMachine(t *testing.T) *fakeMachine {
	t.Helper()
	m := &fakeMachine{now: time.Unix(1e9, 0), files: map[string]machine.File{}, folder: t.TempDir()}
	m.write(unitFile, "[Service]\nExecStart=/bin/db --config /etc/db.conf --port=1\nLimitNOFILE=100\n")
	m.write(variables, "DB_SIZE=1\nDB_MODE=\"fast\"\n")
	m.write(config, "limit = 1\npassword = hunter2\ninclude /etc/db.d/*.conf\ntls_ca_file = /etc/ca.crt\n")
	m.write("/etc/ca.crt", "first")
	m.restart()
	return m
}

func (m *fakeMachine) write(file, text string) {
	m.now = m.now.Add(time.Minute)
	m.files[file] = machine.File{Text: text, HasText: true, Sum: fmt.Sprintf("%x", sha256.Sum256([]byte(text))), Changed: m.now, Owner: "0"}
}

func (m *fakeMachine) edit(file, old, replacement string) {
	m.write(file, strings.Replace(m.files[file].Text, old, replacement, 1))
}

func (m *fakeMachine) rewriteAll() {
	for file := range m.files {
		m.edit(file, "", "")
	}
}

func (m *fakeMachine) restart() {
	m.now = m.now.Add(time.Minute)
	m.process = machine.Process{
		ID: m.now.String(), Started: m.now, User: "100", Folder: "/",
		Arguments: []string{"/bin/db", "--config", config, "--port", "1"},
		Variables: map[string]string{"DB_SIZE": "1", "DB_MODE": "fast", "HOME": "/"},
		UnitFiles: []string{unitFile}, EnvironmentFiles: []string{variables},
	}
}

func (m *fakeMachine) ReadInputs(_ context.Context, request machine.InputRequest) (machine.Inputs, error) {
	m.logins++
	read := machine.Inputs{Identity: "machine", Process: m.process, Files: map[string]machine.File{}}
	for _, file := range request.Sums {
		read.Files[file] = machine.File{Sum: m.files[file].Sum, Changed: m.files[file].Changed}
	}
	for file, content := range m.files {
		matches := func(pattern string) bool { isMatch, _ := path.Match(pattern, file); return isMatch }
		if slices.ContainsFunc(slices.Concat(request.Texts, request.Patterns, m.process.UnitFiles, m.process.EnvironmentFiles), matches) {
			read.Files[file] = content
		}
	}

	if step := m.afterLogin; step != nil {
		m.afterLogin = nil
		step()
	}
	return read, nil
}

// look returns the pending changes, followed by a "?" and the path for each file that cannot be judged.
func (m *fakeMachine) look(t *testing.T) string {
	t.Helper()
	node := inputs.Node{ID: "a", Memory: &inputs.Memory{Folder: m.folder}}
	look := node.LookThrough(t.Context(), m, inputs.Program{Name: "main", Unit: "db", VariablePrefix: "DB_", Describe: inputs.DescribeAny})

	var parts []string
	for _, change := range look.Changes {
		parts = append(parts, change.Subject())
	}
	for _, file := range look.Rewritten {
		parts = append(parts, "?"+file)
	}
	return strings.Join(append(parts, look.Unread...), "; ")
}

func TestEditsAreNamedAndRewritesAreNot(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(m *fakeMachine)
		// These are the results with and without a look before the edit.
		remembered, atFirstLook string
	}{
		"nothing":                 {func(*fakeMachine) {}, "", ""},
		"a comment":               {func(m *fakeMachine) { m.edit(config, "limit = 1", "# why\n limit=1") }, "", "?" + config},
		"a setting":               {func(m *fakeMachine) { m.edit(config, "hunter2", "other") }, "password in " + config, "?" + config},
		"a new include":           {func(m *fakeMachine) { m.write("/etc/db.d/x.conf", "limit = 2") }, "limit in /etc/db.d/x.conf", "?/etc/db.d/x.conf"},
		"an authority":            {func(m *fakeMachine) { m.write("/etc/ca.crt", "second") }, "/etc/ca.crt", "?/etc/ca.crt"},
		"a directive":             {func(m *fakeMachine) { m.edit(unitFile, "100", "5") }, "LimitNOFILE in " + unitFile, "?" + unitFile},
		"a flag":                  {func(m *fakeMachine) { m.edit(unitFile, "port=1", "port 2") }, "port in " + unitFile, "port in " + unitFile + "; ?" + unitFile},
		"a removed flag":          {func(m *fakeMachine) { m.edit(unitFile, " --port=1", "") }, "port in " + unitFile, "port in " + unitFile + "; ?" + unitFile},
		"a variable":              {func(m *fakeMachine) { m.edit(variables, "=1", "=2") }, "DB_SIZE in " + variables, "DB_SIZE in " + variables + "; ?" + variables},
		"a removed variable":      {func(m *fakeMachine) { m.edit(variables, "DB_SIZE=1", "") }, "DB_SIZE in " + variables, "DB_SIZE in " + variables + "; ?" + variables},
		"an edit and a restart":   {func(m *fakeMachine) { m.edit(config, "1", "2"); m.restart() }, "", ""},
		"a restart and an edit":   {func(m *fakeMachine) { m.restart(); m.edit(config, "1", "2") }, "limit in " + config, "?" + config},
		"a restart and a rewrite": {func(m *fakeMachine) { m.restart(); m.edit(config, "", "") }, "", "?" + config},
	} {
		t.Run(name, func(t *testing.T) {
			m := startedMachine(t)
			m.look(t)
			c.edit(m)
			if got := m.look(t); got != c.remembered {
				t.Errorf("got %q, want %q", got, c.remembered)
			}
			m.rewriteAll()
			if got := m.look(t); got != c.remembered {
				t.Errorf("after a rewrite: got %q, want %q", got, c.remembered)
			}

			m = startedMachine(t)
			c.edit(m)
			if got := m.look(t); got != c.atFirstLook {
				t.Errorf("at the first look: got %q, want %q", got, c.atFirstLook)
			}
		})
	}
}

func TestEditAfterAnUnknownRewriteIsAChangeAndARepairIsNone(t *testing.T) {
	m := startedMachine(t)
	m.edit(config, "", "")
	m.edit(variables, "DB_SIZE=1", "DB_SIZE=1\nDB_NEW=1")
	m.look(t)

	m.edit(config, "hunter2", "other")
	m.edit(variables, "DB_NEW=1", "")
	if got, want := m.look(t), "password in "+config+"; ?"+variables+"; ?"+config; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDeletedDropInIsAChangeUntilTheRestart(t *testing.T) {
	const dropIn = unitFile + ".d/limit.conf"
	m := startedMachine(t)
	m.write(dropIn, "[Service]\nMemoryMax=1G\n")
	m.restart()
	m.process.UnitFiles = append(m.process.UnitFiles, dropIn)
	m.look(t)

	delete(m.files, dropIn)
	m.process.UnitFiles = []string{unitFile}
	for range 2 {
		if got := m.look(t); got != "MemoryMax in "+dropIn {
			t.Errorf("got %q", got)
		}
	}

	m.restart()
	if got := m.look(t); got != "" {
		t.Errorf("after the restart: got %q", got)
	}
}

func TestFlagInAWrapperIsComparedWithTheProcess(t *testing.T) {
	m := startedMachine(t)
	m.write(unitFile, "[Service]\nExecStart=/bin/start\n")
	m.restart()

	m.write("/bin/start", "#!/bin/sh\nexec /bin/db --config $FILE \\\n --port 2\n")
	if got := m.look(t); got != "port in /bin/start; ?/bin/start" {
		t.Errorf("got %q", got)
	}
}

func TestFileThatIsEmptyWhileItIsRewrittenIsNoChange(t *testing.T) {
	m := startedMachine(t)
	m.look(t)

	whole := m.files[config].Text
	m.write(config, "")
	m.afterLogin = func() { m.write(config, whole) }
	if got := m.look(t); got != "" {
		t.Errorf("got %q", got)
	}
}

func TestFileOfAPackageNeedsNoFlag(t *testing.T) {
	m := startedMachine(t)
	m.look(t)

	m.edit(unitFile, "100", "200")
	file := m.files[unitFile]
	file.IsOfPackage = true
	m.files[unitFile] = file
	if got := m.look(t); got != "LimitNOFILE in "+unitFile+", by "+pending.ByPackage {
		t.Errorf("got %q", got)
	}
}

func TestMemoryHoldsNoValueAndSavesLogins(t *testing.T) {
	m := startedMachine(t)
	m.look(t)

	stored, err := os.ReadFile(filepath.Join(m.folder, "a.main.json"))
	if err != nil || strings.Contains(string(stored), "hunter2") || strings.Contains(string(stored), m.files[config].Sum[:12]) {
		t.Errorf("%v: %s", err, stored)
	}

	m.logins = 0
	m.rewriteAll()
	m.look(t)
	if m.logins != 1 {
		t.Errorf("the second look has made %d logins", m.logins)
	}
}
