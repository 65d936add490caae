package manual_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/cmd/tidal/e2e/harness/manual"
)

const fence = "```"

func TestOutputBelongsToTheCommandsDirectlyAboveIt(t *testing.T) {
	page := "# Page\n\n" + fence + "sh\n# no heading\none\n" + fence + "\n\n" + fence + "text\n1\n" + fence + "\n\n" +
		"## Part\n\n" + fence + "sh\ntwo\n" + fence + "\n\nA log line:\n\n" + fence + "text\n2\n" + fence + "\n\n" +
		fence + "toml\nthree\n" + fence + "\n\n" + fence + "text\n3\n" + fence + "\n"
	want := []manual.Step{
		{Heading: "Page", Language: "sh", Commands: "# no heading\none\n", Shows: "1\n"},
		{Heading: "Part", Language: "sh", Commands: "two\n"},
		{Heading: "Part", Language: "toml", Commands: "three\n"},
	}
	if diff := cmp.Diff(want, manual.Steps(page)); diff != "" {
		t.Error(diff)
	}
	if _, err := manual.Section(page, "no heading"); err == nil {
		t.Error("a section without commands is no error")
	}
}

// follows reports whether the scripts of e2e/deploy accept a step that prints output and shows some lines.
func follows(t *testing.T, shows, output string) bool {
	t.Helper()
	top := t.TempDir()
	page := "# Page\n\n" + fence + "sh\nprintf %s \"$OUTPUT\"\n" + fence + "\n\n" + fence + "text\n" + shows + fence + "\n"
	if err := os.Mkdir(filepath.Join(top, "docs"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(top, "docs", "page.md"), []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-c", `. ../../deploy/lib.sh; top=$0 work=$0; follow page.md Page`, top)
	cmd.Env = append(os.Environ(), "OUTPUT="+output)
	return cmd.Run() == nil
}

func TestGoAndTheScriptsCompareOutputAlike(t *testing.T) {
	for name, c := range map[string]struct {
		shows, output string
		equal         bool
	}{
		"lines are left out":             {"b\nd\n", "a\nb\nc\nd\ne\n", true},
		"an ellipsis is any text":        {"roll … is done: …\n", "roll 12 is done: 0 of 9\n", true},
		"runs of spaces are equal":       {"a  b c\n", "  a b\t c \r\n", true},
		"the last line has no end":       {"a\n", "a", true},
		"an empty line is not compared":  {"a\n\nb\n", "a\nb\n", true},
		"other signs mean themselves":    {`* [a] (b|c) \d "e" $f` + "\n", `* [a] (b|c) \d "e" $f` + "\n", true},
		"a star is no pattern":           {"a*\n", "abc\n", false},
		"a line is missing":              {"a\nb\n", "a\n", false},
		"the order differs":              {"b\na\n", "a\nb\n", false},
		"one line is shown twice":        {"a\na\n", "a\n", false},
		"a part of a line is too little": {"active\n", "inactive\n", false},
		"an ellipsis stays in its line":  {"a…b\n", "a\nb\n", false},
	} {
		if err := (manual.Step{Shows: c.shows}).Compare(c.output); (err == nil) != c.equal {
			t.Errorf("%s: Compare returns %v", name, err)
		}
		if follows(t, c.shows, c.output) != c.equal {
			t.Errorf("%s: lib.sh does not say %t", name, c.equal)
		}
	}
}
