package main

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/manual"
)

// unwrapped returns a text on one line, because the README and the help break their lines in different places.
func unwrapped(text string) string {
	return strings.Join(strings.Fields(text), " ")
}

func TestReadmeAndHelpBeginWithTheSameSentence(t *testing.T) {
	readme := unwrapped(readDoc(t, "README.md"))
	firstSentence, _, _ := strings.Cut(readme, ". ")
	whatTidalIs := strings.TrimPrefix(firstSentence, "# tidal tidal is ")

	help := unwrapped(said(t, "tidal --help", nil))
	if want := "NAME: tidal - " + whatTidalIs + " USAGE:"; !strings.HasPrefix(help, want) {
		t.Errorf("the help does not begin with %q:\n%s", want, help)
	}
}

func TestHelpShowsTheFirstCommandsOfTheReadme(t *testing.T) {
	firstBlock := manual.Steps(readDoc(t, "README.md"))[0].Commands
	help := said(t, "tidal --help", nil)

	for line := range strings.Lines(firstBlock) {
		command, _, _ := strings.Cut(line, "#")
		command = strings.TrimSpace(command)
		if !strings.Contains(help, "   "+command+"\n") {
			t.Errorf("the help lacks %q", command)
		}
	}
}

func TestReadmeStatesTheVersion(t *testing.T) {
	want := "this is version " + release + ","
	if !strings.Contains(unwrapped(readDoc(t, "README.md")), want) {
		t.Errorf("the README does not say %q", want)
	}
}
