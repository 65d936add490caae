package pausedroll

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/roll/plans"
)

const (
	recipeFile          = "config.toml"
	recordedJournalFile = "journal.json"

	// folderPlaceholder stands for the path of the operator's folder.
	folderPlaceholder = "RECORDED_FOLDER"
)

// pausedRollRecord is a folder with the recipe and the journal of a paused roll. Both have placeholders.
type pausedRollRecord struct {
	dir     string
	profile string
}

func (r pausedRollRecord) write(t *testing.T, recipe, journal string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(r.dir), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(r.dir, 0o755); err != nil {
		t.Fatalf("the record of a release is never rewritten: %v", err)
	}

	foreign.WriteFile(t, filepath.Join(r.dir, recipeFile), recipe, 0o644)
	foreign.WriteFile(t, filepath.Join(r.dir, recordedJournalFile), journal, 0o644)
}

func (r pausedRollRecord) unpackRecipe(t *testing.T, operatorDir string, values placeholderValues) {
	t.Helper()
	recipe := foreign.ReadFile(t, filepath.Join(r.dir, recipeFile))
	foreign.WriteFile(t, filepath.Join(operatorDir, recipeFile), values.fillIn(recipe), 0o600)
}

func (r pausedRollRecord) unpackJournal(t *testing.T, operatorDir string, values placeholderValues) {
	t.Helper()
	path := journalPath(operatorDir, r.profile)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}

	journal := foreign.ReadFile(t, filepath.Join(r.dir, recordedJournalFile))
	foreign.WriteFile(t, path, values.fillIn(journal), 0o600)
}

func journalPath(operatorDir, clusterName string) string {
	return filepath.Join(operatorDir, "rolls", clusterName+".json")
}

// placeholderValues has this run's value for each placeholder. The hosts need none, because each run has the same.
type placeholderValues map[string]string

// portNames returns the names of the recipes' values that are ports.
func portNames() []string { return []string{"port", "monitor_port", "pg_port"} }

func placeholderOfPort(name string) string { return "RECORDED_" + strings.ToUpper(name) }

// valuesOfSetup returns the values that a recipe needs.
func valuesOfSetup(c *site.Cluster) placeholderValues {
	values := placeholderValues{folderPlaceholder: c.Dir}
	for _, argument := range c.Flags {
		name, value, _ := strings.Cut(argument, "=")
		if slices.Contains(portNames(), name) {
			values[placeholderOfPort(name)] = value
		}
	}
	return values
}

// addValuesOfPlan adds the values that only a journal needs.
func (v placeholderValues) addValuesOfPlan(plan *plans.Plan) {
	v["FINGERPRINT_OF_RECIPE"] = plan.ClusterID
	for _, node := range plan.Nodes {
		suffix := "_OF_" + strings.ToUpper(node.Node)
		v["INCARNATION"+suffix] = node.Incarnation
		v["VERSION"+suffix] = node.Version
	}
}

// toPlaceholders replaces each value that stands as a whole word. If several placeholders have one value, the first in
// the alphabet is used.
func (v placeholderValues) toPlaceholders(text string) string {
	for _, placeholder := range slices.Sorted(maps.Keys(v)) {
		wholeValue := regexp.MustCompile(`(^|\W)` + regexp.QuoteMeta(v[placeholder]) + `\b`)
		text = wholeValue.ReplaceAllString(text, "${1}"+placeholder)
	}
	return text
}

func (v placeholderValues) fillIn(text string) string {
	for placeholder, value := range v {
		text = strings.ReplaceAll(text, placeholder, value)
	}
	return text
}
