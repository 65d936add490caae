package contexts

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/config"
	"tidal/node/kit/usertext"
)

// PlaceOfSetting returns PATH:LINE for a key of the operator's file, or only the path if the key
// cannot be found. linesBefore selects a later line of a string that has several. A key within an
// inline table gets the line on which that table begins.
func PlaceOfSetting(path string, key []string, linesBefore int) string {
	if !IsContexts(path) { // A pipe cannot be read again.
		return path
	}
	content, _ := usertext.ReadFile(path, config.MaxFile) // Without content, no key is found.
	text := string(content)
	for _, e := range expressions(text) {
		if e.heading || len(e.path) > len(key) || !slices.Equal(e.path, key[:len(e.path)]) {
			continue
		}
		line := 1 + strings.Count(text[:e.value.from], "\n")
		firstLine, _, hasSeveralLines := strings.Cut(text[e.value.from:e.value.to], "\n")
		if hasSeveralLines && len(e.path) == len(key) {
			line += linesBefore
			if strings.Trim(firstLine, "'\"\r") == "" { // TOML drops a line end right after the quotes.
				line++
			}
		}
		return fmt.Sprintf("%s:%d", path, line)
	}
	return path
}
