package inputs

import (
	"regexp"
	"slices"
	"strings"
)

// ParseYAML returns the settings of a file in YAML or JSON, with dots between the levels. A list and a block of text each
// count as one value.
func ParseYAML(text string) map[string]string {
	type level struct {
		indentation int
		name        string
		// isClosed is set once all deeper lines belong to the value.
		isClosed bool
	}
	parser := yamlParser{settings: map[string]string{}, entry: regexp.MustCompile(`^(?s)(?:["']([\w.-]+)["']\s*:|([\w.-]+)\s*:(?:\s|$))(.*)$`)}
	levels := []level{{indentation: -1}}

	for text != "" {
		var line string
		line, text, _ = strings.Cut(text, "\n")
		content := strings.TrimSpace(line)
		if content == "" || content[0] == '#' || content == "---" {
			continue
		}

		// The entries of a list may be as far left as its key.
		indentation := len(line) - len(strings.TrimLeft(line, " \t"))
		if content[0] == '-' {
			indentation++
		}
		levels = slices.DeleteFunc(levels, func(outer level) bool { return outer.indentation >= indentation })
		parent := &levels[len(levels)-1]

		name, value, isEntry := parser.splitEntry(parent.name, content)
		switch {
		case parent.isClosed:
			AddSetting(parser.settings, parent.name, content)
		case strings.HasPrefix(value, "{"):
			text = parser.readBraces(name, value+"\n"+text, 0)
		case !isEntry:
			parent.isClosed = len(levels) > 1
			AddSetting(parser.settings, parent.name, content)
		default:
			if value = plainYAMLValue(value); value != "" {
				AddSetting(parser.settings, name, value)
			}
			levels = append(levels, level{indentation: indentation, name: name, isClosed: value != ""})
		}
	}
	return parser.settings
}

type yamlParser struct {
	settings map[string]string
	entry    *regexp.Regexp
}

// splitEntry returns the whole name and the value of "KEY: VALUE". Any other text is a value of the parent.
func (p *yamlParser) splitEntry(parent, text string) (name, value string, isEntry bool) {
	found := p.entry.FindStringSubmatch(text)
	if found == nil {
		return parent, text, false
	}
	return strings.TrimPrefix(parent+"."+found[1]+found[2], "."), strings.TrimSpace(found[3]), true
}

// readBraces reads the map with which a text begins, and returns what follows it.
func (p *yamlParser) readBraces(parent, text string, depth int) (rest string) {
	const deepestMap = 20

	entries, rest := splitBraces(text)
	for _, entry := range entries {
		name, value, _ := p.splitEntry(parent, entry)
		if strings.HasPrefix(value, "{") && depth < deepestMap {
			value = strings.TrimSpace(p.readBraces(name, value, depth+1))
		}
		if value != "" {
			AddSetting(p.settings, name, plainYAMLValue(value))
		}
	}
	return rest
}

// splitBraces splits the map with which a text begins at its own commas, and leaves out the comments.
func splitBraces(text string) (entries []string, rest string) {
	var entry strings.Builder
	endEntry := func() {
		entries = append(entries, strings.TrimSpace(entry.String()))
		entry.Reset()
	}

	depth := 1
	var quote byte
	for at := 1; at < len(text); at++ {
		character := text[at]
		switch {
		case quote == '"' && character == '\\' && at+1 < len(text):
			entry.WriteByte(character)
			at++
		case quote != 0:
			if character == quote {
				quote = 0
			}
		case character == '"' || character == '\'':
			quote = character
		case character == '#' && strings.ContainsRune(" \t\n", rune(text[at-1])):
			comment, _, _ := strings.Cut(text[at:], "\n")
			at += len(comment) - 1
			continue
		case character == '{' || character == '[':
			depth++
		case character == '}' || character == ']':
			depth--
		case character == ',' && depth == 1:
			endEntry()
			continue
		}

		if depth == 0 {
			endEntry()
			return entries, text[at+1:]
		}
		entry.WriteByte(text[at])
	}

	endEntry()
	return entries, ""
}

// plainYAMLValue removes the comment after a value, and the quotes around it.
func plainYAMLValue(text string) string {
	if quoted := regexp.MustCompile(`^(?:"([^"\\]+)"|'([^']+)')(?:\s+#.*)?$`).FindStringSubmatch(text); quoted != nil {
		return quoted[1] + quoted[2]
	}
	if strings.HasPrefix(text, "#") {
		return ""
	}
	if strings.ContainsAny(text, `"'`) {
		return text
	}
	value, _, _ := strings.Cut(text, " #")
	return strings.TrimSpace(value)
}
