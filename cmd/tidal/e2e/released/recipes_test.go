package released_test

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/duration"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
)

// recipeHosts are the hosts of the nodes a, b and c in the recorded recipes.
var recipeHosts = []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}

// tlsRecipeSuffix ends the name of a recorded recipe with TLS. Release 0.5.0 has recorded none.
const tlsRecipeSuffix = "-tls.toml"

// recipePlan is the part of a plan that shows how a release has understood a recipe.
type recipePlan struct {
	Options struct {
		Stall       json.Number `json:"stall"`
		MaxRefusals uint64      `json:"max_refusals"`
	} `json:"options"`
	Nodes    []plans.Planned        `json:"nodes"`
	Commands []plans.PlannedCommand `json:"commands"`
	Canary   string                 `json:"canary"`

	// Only a recipe with a built-in profile has these. They tell that profile how to reach each node.
	Profile      string                       `json:"profile,omitempty"`
	ValuesByNode map[string]map[string]string `json:"values_by_node,omitempty"`
}

// recordRecipes records the file that `tidal context add` writes for each profile, with and without TLS, and the plan
// that the release makes from each file.
func recordRecipes(t *testing.T, into string) {
	t.Helper()
	dir := t.TempDir()
	nodeFlags := []string{"--node", "a=" + recipeHosts[0], "--node", "b=" + recipeHosts[1], "--node", "c=" + recipeHosts[2]}
	tlsFlags := harness.Certs(recordedFolder).Client("admin").Flags()

	record := func(path, profileName string, flags []string) {
		text := rig.Recipe(t, rig.Binary(t), profileName, flags...)
		must(t, os.WriteFile(path, []byte(text), 0o600))
		writeJSON(t, path+".plan", planFromBuiltInProfile(t, path))
	}

	for _, name := range systems.Names() {
		record(filepath.Join(dir, name+".toml"), name, nodeFlags)

		withTLS := filepath.Join(dir, name+tlsRecipeSuffix)
		record(withTLS, name, slices.Concat(nodeFlags, tlsFlags))
		writeJSON(t, withTLS+".delivery", deliverySettingsOf(t, withTLS))
	}
	writeArchive(t, filepath.Join(into, "recipes.zip"), dir)
}

// deliverySettingsOf returns the places to which a recipe delivers certificates, which no plan shows.
func deliverySettingsOf(t *testing.T, path string) []recipe.NodeTLS {
	t.Helper()
	file, err := contexts.ReadContexts(path)
	must(t, err)
	settings := file.Clusters[file.Current].Settings
	config, err := recipe.Read(file.Current, &settings)
	must(t, err)
	return config.TLS()
}

// Operators keep the files that a release has generated. With such a file, today's command
// must plan the same commands, and deliver to the same places, as the release did.
func TestReleasedRecipesGiveTheSamePlans(t *testing.T) {
	t.Parallel()
	forEachRecord(t, "recipes.zip", checkRecipes)
}

// The next release records its recipes in the same way.
func TestTodaysRecipesCanBeRecorded(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	dir := t.TempDir()
	recordRecipes(t, dir)
	checkRecipes(t, filepath.Join(dir, "recipes.zip"))
}

func checkRecipes(t *testing.T, path string) {
	t.Helper()
	dir := t.TempDir()
	readArchive(t, path, dir)
	recipes, err := filepath.Glob(filepath.Join(dir, "*.toml"))
	if err != nil || len(recipes) == 0 {
		t.Fatalf("the record has no recipe: %v", err)
	}

	for _, recipePath := range recipes {
		if strings.HasSuffix(recipePath, tlsRecipeSuffix) {
			checkDeliverySettings(t, recipePath)
		}
		if !hasBuiltInProfile(t, recipePath) { // TestCopiedRulesOfReleasesAreReportedAndConverted opens the others.
			continue
		}

		var recorded, today recipePlan
		readJSON(t, recipePath+".plan", &recorded)
		if err = json.Unmarshal(planFromBuiltInProfile(t, recipePath), &today); err != nil {
			t.Fatal(err)
		}
		if len(recorded.Commands) == 0 {
			t.Errorf("the recorded plan of %s has no command to compare", filepath.Base(recipePath))
		}
		if diff := cmp.Diff(recorded, today); diff != "" {
			t.Errorf("the plan of %s differs (-recorded +today):\n%s", filepath.Base(recipePath), diff)
		}
	}
}

func hasBuiltInProfile(t *testing.T, recipePath string) bool {
	t.Helper()
	file, err := contexts.ReadContexts(recipePath)
	must(t, err)
	return file.Clusters[file.Current].Profile != ""
}

func checkDeliverySettings(t *testing.T, path string) {
	t.Helper()
	var recorded []recipe.NodeTLS
	readJSON(t, path+".delivery", &recorded)
	if diff := cmp.Diff(recorded, deliverySettingsOf(t, path)); diff != "" {
		t.Errorf("%s delivers certificates differently (-recorded +today):\n%s", filepath.Base(path), diff)
	}
}

// planFromBuiltInProfile describes a roll without a cluster, because no stand-in can convince a built-in profile. The
// rules and the canary are not in such a recipe, so only its commands, values and limits have to keep their meaning.
// TestReleasedRollsOfEtcdResumeOnRealServers and its like use such recipes on the real systems.
func planFromBuiltInProfile(t *testing.T, path string) json.RawMessage {
	t.Helper()
	file, err := contexts.ReadContexts(path)
	must(t, err)
	cluster := file.Clusters[file.Current]
	config, err := recipe.Read(file.Current, &cluster.Settings)
	must(t, err)

	plan := recipePlan{Profile: cluster.Profile, ValuesByNode: map[string]map[string]string{}}
	plan.Options.MaxRefusals = cluster.Roll.MaxRefusals
	stall, err := duration.Parse(cluster.Roll.Stall)
	must(t, err)
	plan.Options.Stall = json.Number(strconv.FormatInt(stall.Nanoseconds(), 10))

	for _, node := range slices.Sorted(maps.Keys(cluster.Nodes)) {
		plan.Nodes = append(plan.Nodes, plans.Planned{Node: node, Host: config.Value(node, "host")})
		plan.ValuesByNode[node] = map[string]string{}
		for name := range cluster.Values {
			plan.ValuesByNode[node][name] = config.Value(node, name)
		}
	}

	described := plans.Plan{Nodes: plan.Nodes}
	config.Describe(&described)
	plan.Commands = described.Commands

	text, err := json.Marshal(plan)
	must(t, err)
	return text
}
