package inputs

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file splits the common formats into settings. It need not understand a value, but no edit of one may be lost.

// AddSetting adds a value to those that a name has so far. A word that does not look like a name may be a part of a
// secret in a damaged file, so it is not kept as one.
func AddSetting(settings map[string]string, name, value string) {
	const longestName = 100
	isStrange := func(r rune) bool { return !strings.ContainsRune(nameCharacters, r) }
	if len(name) > longestName || strings.ContainsFunc(name, isStrange) {
		value = name + " " + value
		name = Unnamed
	}

	if former, isRepeated := settings[name]; isRepeated {
		value = former + "\n" + value
	}
	settings[name] = value
}

const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.$*"

// Lines returns the trimmed lines of a text that are neither empty nor comments.
func Lines(text string) []string {
	var lines []string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' && line[0] != ';' {
			lines = append(lines, line)
		}
	}
	return lines
}

// joinedLines is like Lines, and continues a line that ends with a backslash.
func joinedLines(text string) []string {
	return Lines(strings.ReplaceAll(strings.Join(Lines(text), "\n"), "\\\n", " "))
}

// Words splits a line at the spaces that are outside of quotes, and removes the quotes.
func Words(line string) []string {
	var words []string
	var word strings.Builder
	var quote rune
	isInWord := false
	isEscaped := false

	for _, character := range line {
		switch {
		case isEscaped:
			word.WriteRune(character)
			isEscaped = false
		case character == '\\' && quote != '\'':
			word.WriteRune(character)
			isEscaped = true
			isInWord = true
		case quote != 0 && character == quote:
			quote = 0
		case quote == 0 && (character == '"' || character == '\''):
			quote = character
			isInWord = true
		case quote == 0 && (character == ' ' || character == '\t'):
			if isInWord {
				words = append(words, word.String())
			}
			word.Reset()
			isInWord = false
		default:
			word.WriteRune(character)
			isInWord = true
		}
	}

	if isInWord {
		words = append(words, word.String())
	}
	return words
}

// mostIncludes limits the files that one file leads to, which may include each other.
const mostIncludes = 200

// ReadSections returns a file of the lines NAME = VALUE or NAME VALUE, and the files that it includes. A name gets the
// prefix SECTION. unless its section is mainSection.
func ReadSections(files *Files, file, mainSection string) []Input {
	reader := sectionReader{files: files, mainSection: mainSection}
	reader.read(file)
	return reader.inputs
}

type sectionReader struct {
	files       *Files
	mainSection string
	// prefix carries over into an included file, as it does for PgBouncer.
	prefix string
	inputs []Input
}

func (r *sectionReader) read(file string) {
	isRead := slices.ContainsFunc(r.inputs, func(input Input) bool { return input.Path == file })
	if isRead || len(r.inputs) > mostIncludes {
		return
	}
	settings := map[string]string{}
	r.inputs = append(r.inputs, Input{Path: file, Settings: settings})

	for _, line := range Lines(r.files.Text(file)) {
		if line[0] == '[' && strings.HasSuffix(line, "]") {
			r.prefix = strings.TrimPrefix(strings.Trim(line, "[] ")+".", r.mainSection+".")
			continue
		}

		end := strings.IndexAny(line, "=: \t")
		if end < 0 {
			AddSetting(settings, Unnamed, line)
			continue
		}

		name := line[:end]
		value := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(line[end:]), "="))
		if strings.TrimLeft(name, "%!") != "include" {
			AddSetting(settings, r.prefix+strings.Trim(name, `"`), value)
			continue
		}

		AddSetting(settings, "include", value)
		for _, included := range r.files.Match(r.files.Resolve(strings.Trim(value, `"';`))) {
			r.read(included)
		}
	}
}

// TLSFiles returns the certificates, keys and authorities that some settings name. A program's own certificate and key
// are often renewed and reloaded by other tools, so they get MayBeLoaded.
func TLSFiles(files *Files, settings map[string]string) []Input {
	namesFile := regexp.MustCompile(`(?i)(^|[._-])(ca|cacert|cert|key|crl)([_-]cert)?([_-]?file)$`)

	var found []Input
	for _, name := range sortedNames(settings) {
		if kind := namesFile.FindStringSubmatch(name); kind != nil && settings[name] != "" {
			isOwn := slices.Contains([]string{"cert", "key"}, strings.ToLower(kind[2]))
			found = append(found, Input{Path: files.Resolve(strings.Trim(settings[name], `"'`)), MayBeLoaded: isOwn})
		}
	}
	return found
}

// DescribeAny implements Program.Describe for a program that tidal does not know. It takes the files in the arguments and
// the variables that look like settings by their names.
func DescribeAny(files *Files) []Input {
	process := files.Process()
	words := slices.Clone(process.Arguments)
	for _, variable := range sortedNames(process.Variables) {
		if strings.Contains(variable, "CONF") {
			words = append(words, process.Variables[variable])
		}
	}

	var found []Input
	for word := range strings.FieldsSeq(strings.Join(words, " ")) {
		file := files.Resolve(word[strings.LastIndexByte(word, '=')+1:])
		switch path.Ext(file) {
		case ".yml", ".yaml":
			found = append(found, Input{Path: file, Settings: ParseYAML(files.Text(file))})
		case ".conf", ".cfg", ".cnf", ".ini", ".toml", ".properties":
			found = append(found, ReadSections(files, file, "")...)
		case ".json", ".xml", ".hcl", ".config":
			found = append(found, Input{Path: file})
		}
	}

	for i := range slices.Clone(found) {
		// A service gets to own such a file if it writes that itself, as Sentinel does.
		owner := files.read.Files[found[i].Path].Owner
		found[i].MayBeLoaded = owner == process.User && owner != "0"
		found = append(found, TLSFiles(files, found[i].Settings)...)
	}
	return found
}

func sortedNames(settings map[string]string) []string { return slices.Sorted(maps.Keys(settings)) }
