package binaries

import (
	"os"
	"testing"
)

// nodeBeforeUpgrade returns the binaries of a node that runs the old script, and has the new one staged.
func nodeBeforeUpgrade(t *testing.T) *Trials {
	t.Helper()
	store := storeBeforeUpgrade(t)
	store.mu.running = sumOf(oldScript)
	return NewTrials(store, "a", "data", nil)
}

// replaceFile renames a new file over a path, as configuration management does.
func replaceFile(t *testing.T, path, content string) {
	t.Helper()
	mustSucceed(t, os.WriteFile(path+".new", []byte(content), 0o755))
	mustSucceed(t, os.Rename(path+".new", path))
}

func TestFormerBinarySurvivesAReplacementDuringTheTrial(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	mustSucceed(t, node.Prepare(sumOf(newScript), ""))
	replaceFile(t, node.path, "foreign")

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	mustSucceed(t, node.InstallNow(sumOf(oldScript)))
	wantFile(t, node.path, oldScript)
}

func TestFormerBinarySurvivesARepairOfThePath(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	node.mu.running = sumOf(newScript)
	mustSucceed(t, os.Rename(node.path, node.previous()))
	replaceFile(t, node.path, "foreign")

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	mustSucceed(t, node.InstallNow(sumOf(oldScript)))
	wantFile(t, node.path, oldScript)
}

func TestOrdinaryUpgradeLeavesNoHiddenFile(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	mustSucceed(t, node.InstallNow(sumOf(newScript)))

	if left, err := node.hiddenFiles(""); err != nil || len(left) > 0 {
		t.Errorf("these files are left: %v, %v", left, err)
	}
}

func TestFingerprintNoticesEachChangeOfTheFiles(t *testing.T) {
	for name, x := range map[string]struct {
		change       func(node *Trials)
		staysRunning bool
	}{
		"a replaced binary":     {change: func(node *Trials) { replaceFile(t, node.path, oldScript) }},
		"a deleted binary":      {change: func(node *Trials) { mustSucceed(t, os.Remove(node.path)) }},
		"a lost permission":     {change: func(node *Trials) { mustSucceed(t, os.Chmod(node.path, 0o644)) }},
		"another configuration": {change: func(node *Trials) { replaceFile(t, node.ConfigFile, "[node]") }, staysRunning: true},
	} {
		node := nodeBeforeUpgrade(t)
		node.ConfigFile = node.path + ".toml"
		node.ownFile, _ = os.Stat(node.path)
		before, _ := node.Fingerprint()

		x.change(node)
		if after, isRunning := node.Fingerprint(); after == before || isRunning != x.staysRunning {
			t.Errorf("after %s, the fingerprint is %q, and the running binary is installed: %t", name, after, isRunning)
		}
	}
}

func TestInstallationRepairsABinaryThatMayNotBeExecuted(t *testing.T) {
	node := nodeBeforeUpgrade(t)
	mustSucceed(t, os.WriteFile(node.path, []byte(newScript), 0o755))
	mustSucceed(t, os.Chmod(node.path, 0o644))
	if list, err := node.List(t.Context()); err != nil || list.Installed.SHA256 != "" || list.Installed.Problem == "" {
		t.Errorf("the installed binary is listed as %+v (%v)", list.Installed, err)
	}

	mustSucceed(t, node.InstallNow(sumOf(newScript)))
	wantFile(t, node.path, newScript)
	if lacksExecutePermission(node.path) {
		t.Error("the binary still may not be executed")
	}
}
