package main

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
)

// recipeFile is an operator's file with a recipe of an earlier release.
type recipeFile struct {
	t    *testing.T
	path string
}

func newRecipeFile(t *testing.T, text string) recipeFile {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return recipeFile{t: t, path: path}
}

// releasedRecipe returns a file that a release has generated.
func releasedRecipe(t *testing.T, release, fileName string) string {
	t.Helper()
	archive, err := zip.OpenReader(filepath.Join("testdata", "released", release, "recipes.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()

	text, err := fs.ReadFile(archive, fileName)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// run runs tidal with the file as the operator's, and returns its messages.
func (f recipeFile) run(want fault.Code, words ...string) string {
	f.t.Helper()
	env := func(name string) (string, bool) {
		if name == "TIDAL_CONFIG" {
			return f.path, true
		}
		return "", false
	}

	var stdout, stderr bytes.Buffer
	code := run(f.t.Context(), append([]string{"tidal"}, words...), strings.NewReader(""), &stdout, &stderr, env)
	if code != int(want) {
		f.t.Fatalf("%q: exit code %d, want %d:\n%s", words, code, want, &stderr)
	}
	return stderr.String()
}

func (f recipeFile) check() string {
	f.t.Helper()
	return f.run(fault.OK, "config", "check", "--file-only", f.path)
}

func (f recipeFile) text(suffix string) string {
	f.t.Helper()
	text, err := os.ReadFile(f.path + suffix)
	if err != nil {
		f.t.Fatal(err)
	}
	return string(text)
}

func (f recipeFile) context(name string) contexts.ClusterContext {
	f.t.Helper()
	file, err := contexts.ReadContexts(f.path)
	if err != nil {
		f.t.Fatal(err)
	}
	return file.Clusters[name]
}

func TestCopiedRulesOfReleasesAreReportedAndConverted(t *testing.T) {
	for _, recorded := range []struct{ release, profile, suffix string }{
		{"0.5.0", "etcd", ""},
		{"0.5.0", "patroni", ""},
		{"0.6.0", "etcd", ""},
		{"0.6.0", "patroni", ""},
		{"0.6.0", "etcd", "-tls"},
		{"0.6.0", "patroni", "-tls"},
		{"0.5.0", "nats", ""},
		{"0.5.0", "valkey", ""},
		{"0.6.0", "nats", ""},
		{"0.6.0", "valkey", ""},
		{"0.6.0", "nats", "-tls"},
		{"0.6.0", "valkey", "-tls"},
	} {
		fileName := recorded.profile + recorded.suffix + ".toml"
		text := releasedRecipe(t, recorded.release, fileName)
		t.Run(recorded.release+"/"+fileName, func(t *testing.T) { checkConversion(t, text, recorded.profile) })

		edited := strings.NewReplacer("\n", "\r\n", "127.0.0.", "db", "2379", "2479", "8008", "8009").Replace(text)
		t.Run(recorded.release+"/edited-"+fileName, func(t *testing.T) { checkConversion(t, "\ufeff"+edited, recorded.profile) })
	}
}

// checkConversion converts a recipe whose cluster is named after its profile.
func checkConversion(t *testing.T, text, profile string) {
	t.Helper()
	file := newRecipeFile(t, text)
	before := file.context(profile)

	command := "context add " + profile + " --profile " + profile + " --force"
	if warning := file.check(); !strings.Contains(warning, "A roll is refused") || !strings.Contains(warning, "`tidal "+command+"`") {
		t.Fatalf("config check says: %s", warning)
	}
	for _, flag := range []string{"--dry-run", "--yes"} {
		if before.CA != "" { // The recorded paths lead nowhere, which a roll reports first.
			break
		}
		if refusal := file.run(fault.Refused, "roll", flag); !strings.Contains(refusal, "`tidal "+command+"`") {
			t.Fatalf("roll %s says: %s", flag, refusal)
		}
	}

	report := file.run(fault.OK, strings.Fields(command)...)
	if !strings.Contains(report, "removed these keys: ready, incarnation, ") || !strings.Contains(report, "config.toml.old-1") {
		t.Errorf("the conversion says: %s", report)
	}
	if file.text(".old-1") != text {
		t.Error("the copy differs from the former file")
	}
	if warning := file.check(); warning != "" {
		t.Errorf("after the conversion, config check says: %s", warning)
	}

	for _, leftover := range []string{"This machine needs", "{etcdctl}", "unset", "curl", "List new", "quorum", "cli}", "{nats}"} {
		if strings.Contains(file.text(""), leftover) {
			t.Errorf("%q is left in:\n%s", leftover, file.text(""))
		}
	}

	after := file.context(profile)
	if profile == "valkey" && before.TLS != nil {
		before.TLS.Reload = nil // The profile reloads by itself.
	}
	if profile == "nats" && (after.Drain != before.Drain || !after.DrainStops) {
		t.Errorf("the lame duck mode is gone:\n%s", file.text(""))
	}
	keptBefore := []any{before.Nodes, before.CA, before.Restart, before.TLS, before.Roll, before.Canary.Every, before.Values["url"]}
	keptAfter := []any{after.Nodes, after.CA, after.Restart, after.TLS, after.Roll, after.Canary.Every, after.Values["url"]}
	if difference := cmp.Diff(keptBefore, keptAfter); difference != "" {
		t.Error(difference)
	}
	url, hasURL := after.Values["url"].(string)
	if hasTLS := after.CA != ""; hasURL && hasTLS != strings.HasPrefix(url, "https://") {
		t.Errorf("ca is %q, and the url is %q", after.CA, url)
	}
}

func TestConversionKeepsWhatTheOperatorHasChosen(t *testing.T) {
	text := releasedRecipe(t, "0.6.0", "patroni.toml")
	text = strings.Replace(text, "quorum = 2", "quorum = 3\nundrain = '{leads}'", 1)
	file := newRecipeFile(t, text)

	file.run(fault.OK, "context", "add", "patroni", "--profile", "patroni", "--force")

	after := file.context("patroni")
	if after.Quorum != 3 || !slices.Contains(after.Keys(), "undrain") {
		t.Errorf("the operator's keys are gone:\n%s", file.text(""))
	}
	if after.Values["leads"] == nil || after.Values["curl"] == nil {
		t.Errorf("the values that undrain needs are gone:\n%s", file.text(""))
	}
}

// An earlier conversion has left the name of a preset in the key restart, so a recipe with a profile can have it too.
func TestConversionMovesAPresetOutOfTheRestartCommand(t *testing.T) {
	copied := regexp.MustCompile(`(?m)^restart = .*$`).ReplaceAllString(releasedRecipe(t, "0.5.0", "etcd.toml"), `restart = "patch-ssh"`)
	withProfile := "version = 1\ncurrent = 'etcd'\n[clusters.etcd]\nkind = 'generic'\nprofile = 'etcd'\nrestart = 'patch-ssh'\n" +
		"values.port = '2379'\nnodes.a.host = 'a'\n"

	for _, text := range []string{copied, withProfile} {
		file := newRecipeFile(t, text)
		file.run(fault.Refused, "roll", "--dry-run")

		file.run(fault.OK, "context", "add", "etcd", "--profile", "etcd", "--force")

		after := file.context("etcd")
		if after.Profile != "etcd" || after.Restart != "false" || after.Roll.Command != "patch-ssh" || file.check() != "" {
			t.Errorf("the converted recipe is:\n%s", file.text(""))
		}
	}
}

func TestConversionKeepsTheUserOfValkey(t *testing.T) {
	text := strings.Replace(releasedRecipe(t, "0.6.0", "valkey.toml"), "valkey-cli -e", "valkey-cli -e --user ops", 1)
	file := newRecipeFile(t, text)

	file.run(fault.OK, "context", "add", "valkey", "--profile", "valkey", "--force")

	if user := file.context("valkey").Values["user"]; user != "ops" {
		t.Errorf("the user is %v in:\n%s", user, file.text(""))
	}
}

func TestConversionNeedsForceAndTheMatchingProfile(t *testing.T) {
	text := releasedRecipe(t, "0.6.0", "etcd.toml")
	file := newRecipeFile(t, text)

	file.run(fault.Refused, "context", "add", "etcd", "--profile", "etcd")
	refusal := file.run(fault.Refused, "context", "add", "etcd", "--profile", "patroni", "--force")

	if !strings.Contains(refusal, "has the rules for etcd, not for patroni") {
		t.Errorf("the refusal is: %s", refusal)
	}
	if file.text("") != text {
		t.Error("the file has changed")
	}
}

func TestOtherRecipesGetNoWarning(t *testing.T) {
	const handWritten = `version = 1
[clusters.etcd]
kind = "generic"
ready = "http://{host}:2379/health"
incarnation = { url = "http://{host}:2379/metrics", find = '(?m)^process_start_time_seconds (\S+)$' }
safe = "etcdctl --endpoints={host}:2379 endpoint health --cluster"
drain = "etcdctl --endpoints={host}:2379 move-leader {peer.id}"
restart = "true"
nodes.a = { host = "a", id = "1" }
`
	withProfile := strings.Replace(releasedRecipe(t, "0.6.0", "etcd.toml"), "secrets = []", `profile = "etcd"`, 1)

	for _, text := range []string{handWritten, withProfile} {
		if warning := newRecipeFile(t, text).check(); warning != "" {
			t.Errorf("config check says %s of:\n%s", warning, text)
		}
	}
}

func TestWarningNamesAFileThatIsNotTheUsualOne(t *testing.T) {
	checked := newRecipeFile(t, releasedRecipe(t, "0.6.0", "etcd.toml"))
	usual := newRecipeFile(t, "")

	warning := usual.run(fault.OK, "config", "check", checked.path)
	if !strings.Contains(warning, "with TIDAL_CONFIG="+shelltext.Quote(checked.path)) {
		t.Errorf("config check says: %s", warning)
	}
}
