package manual

import (
	"fmt"
	"regexp"
	"strings"
)

// Step is a block of code on a page.
type Step struct {
	Heading  string // the last one above the block, of any level
	Language string // the word after the opening fence
	Commands string
	Shows    string // the block of text that directly follows a block of sh; "" without one
}

// Steps returns the blocks of a page, other than those of text.
func Steps(page string) []Step {
	var steps []Step
	heading := ""
	afterCommands := false
	for _, m := range regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$|^[^\n]+").FindAllStringSubmatch(page, -1) {
		whole, language, content := m[0], m[1], m[2]
		switch {
		case strings.HasPrefix(whole, "#"):
			heading = strings.TrimLeft(whole, "# ")
		case language == "text" && afterCommands:
			steps[len(steps)-1].Shows = content
		case language != "text" && strings.HasPrefix(whole, "```"):
			steps = append(steps, Step{Heading: heading, Language: language, Commands: content})
		}
		afterCommands = language == "sh"
	}
	return steps
}

// Section returns the steps under a heading, without those of its subsections. It fails if there are none.
func Section(page, heading string) ([]Step, error) {
	var steps []Step
	for _, step := range Steps(page) {
		if step.Heading == heading {
			steps = append(steps, step)
		}
	}
	if steps == nil {
		return nil, fmt.Errorf("the page has no commands under %q", heading)
	}
	return steps, nil
}

// Compare fails unless each line that the step shows is a whole line of the output, in that order.
// An ellipsis stands for any text, and runs of spaces are equal.
func (s Step) Compare(output string) error {
	rest := strings.Split(output, "\n")
	for shown := range strings.Lines(s.Shows) {
		if squeeze(shown) == "" {
			continue
		}
		pattern := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(squeeze(shown)), "…", ".*") + "$")
		for len(rest) > 0 && !pattern.MatchString(squeeze(rest[0])) {
			rest = rest[1:]
		}
		if len(rest) == 0 {
			return fmt.Errorf("%s: the output lacks the line %q, or has it too early", s.Heading, squeeze(shown))
		}
		rest = rest[1:]
	}
	return nil
}

func squeeze(line string) string { return strings.Join(strings.Fields(line), " ") }
