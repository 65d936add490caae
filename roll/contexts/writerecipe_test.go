package contexts_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

func writeOperatorFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func expectFile(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if difference := cmp.Diff(want, string(got)); difference != "" {
		t.Errorf("%s: %s", path, difference)
	}
}

func TestWriteRecipeKeepsAllOtherBytes(t *testing.T) {
	const added = "[clusters.db]\nkind = 'generic'\n"
	const windowsFile = "version = 1\r\n# mine\r\n[clusters.prod]\r\nca = 'x'"
	const other = "\n# about prod\n[clusters.prod]\nca = 'x'\n"
	const formerRecipe = "[clusters.db]\n# old\nready = '''\n# text\n\n'''\n\n# detached\n\n[clusters.db.roll]\nstall = '1m' # old\n"

	for name, tc := range map[string]struct {
		before, after string
		savesCopy     bool
	}{
		"empty file":   {"", "version = 1\n\n" + added, false},
		"Windows file": {windowsFile, windowsFile + "\n\n" + added, false},
		"replaced in place": {
			"version = 1\n\n# about db\n" + formerRecipe + other,
			"version = 1\n\n# about db\n" + added + other,
			true,
		},
		"scattered sections": {
			"version = 1\n" + formerRecipe + other + "\n# old\n[clusters.db.values]\nport = 1\n",
			"version = 1\n" + added + other,
			true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := writeOperatorFile(t, tc.before)
			copyPath, err := contexts.WriteRecipe(path, "db", added, contexts.ClusterContext{Settings: recipe.Settings{Kind: "generic"}})
			if err != nil {
				t.Fatal(err)
			}

			expectFile(t, path, tc.after)
			if tc.savesCopy {
				expectFile(t, copyPath, tc.before)
			} else if copyPath != "" {
				t.Errorf("saved the copy %s", copyPath)
			}
		})
	}
}

func TestEditRecipeRemovesKeysWithTheirComments(t *testing.T) {
	const before = `version = 1
[clusters.db]
kind = "generic"

# stays

# goes
safe.command = "a"
safe.jq = "b" # goes

# stays too
restart = "c"

# goes too
[clusters.db.canary]
every = "1s"
`
	const after = `version = 1
[clusters.db]
kind = "generic"
journal = "j"

# stays

# stays too
restart = "c"

[clusters.db.canary]
every = "1s"
`
	path := writeOperatorFile(t, before)
	copyPath, err := contexts.EditRecipe(path, "db", &contexts.RecipeEdit{
		RemovedKeys:   []string{"safe"},
		StaleHeadings: []string{"canary"},
		AddedKeys:     []contexts.AddedKey{{After: "kind", Name: "journal", Value: "j"}},
		Result:        recipe.Settings{Kind: "generic", Journal: "j", Restart: "c", Canary: &recipe.CanarySettings{Every: "1s"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	expectFile(t, path, after)
	expectFile(t, copyPath, before)
}

func TestEditRecipeChangesNothingUnlessItGetsTheResult(t *testing.T) {
	const before = "version = 1\n[clusters.db]\ncanary = { command = 'a', every = '1s' }\n"
	path := writeOperatorFile(t, before)

	_, err := contexts.EditRecipe(path, "db", &contexts.RecipeEdit{
		RemovedKeys: []string{"canary.command"},
		Result:      recipe.Settings{Canary: &recipe.CanarySettings{Every: "1s"}},
	})
	if err == nil || !strings.Contains(err.Error(), "cannot edit") {
		t.Errorf("got %v, want a refusal to edit", err)
	}
	expectFile(t, path, before)
}
