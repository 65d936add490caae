package nats

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file reads a server's configuration as the package conf of nats-server does. That is exact enough to arrive at the
// digest which a server reports for what it has loaded.

// configValue is a map, a list or a scalar.
type configValue struct {
	// file is the one that sets the value.
	file   string
	fields map[string]*configValue
	items  []*configValue
	isList bool
	// scalar is in JSON.
	scalar string
}

// encoded returns the value as the server encodes it for its digest.
func (v *configValue) encoded() string {
	var parts []string
	switch {
	case v.isList:
		for _, item := range v.items {
			parts = append(parts, item.encoded())
		}
		return "[" + strings.Join(parts, ",") + "]"
	case v.fields != nil:
		for _, key := range slices.Sorted(maps.Keys(v.fields)) {
			parts = append(parts, inJSON(key)+":"+v.fields[key].encoded())
		}
		return "{" + strings.Join(parts, ",") + "}"
	}
	return v.scalar
}

func (v *configValue) digest() string {
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(v.encoded()+"\n")))
}

func inJSON[T string | float64](value T) string {
	text, _ := json.Marshal(value) //nolint:errchkjson // Only an infinite number fails, and that gives another digest.
	return string(text)
}

// mostConfigValues bounds the work for files that include each other, or whose variables multiply.
const mostConfigValues = 1_000_000

// mostConfigDepth bounds the nesting of values, includes and variables.
const mostConfigDepth = 40

var errConfigSyntax = errors.New("tidal does not understand the configuration")

// configReader reads a file with its includes. It goes on after a fault, in order to find all files.
type configReader struct {
	textOf    func(file string) string
	variables map[string]string

	files    []string
	depth    int
	values   int
	isFaulty bool
}

// readConfig returns the configuration, and the files that it has read. Those are valid even beside an error.
func readConfig(file string, textOf func(file string) string, variables map[string]string) (*configValue, []string, error) {
	reader := configReader{textOf: textOf, variables: variables}
	config := reader.readFile(file)
	if reader.isFaulty {
		return nil, reader.files, errConfigSyntax
	}
	return config, reader.files, nil
}

func (r *configReader) readFile(file string) *configValue {
	if !slices.Contains(r.files, file) {
		r.files = append(r.files, file)
	}

	parser := configParser{configReader: r, file: file, rest: r.textOf(file)}
	parser.skipSeparators()
	isInBraces := parser.take("{")
	return parser.readMap(isInBraces)
}

// configParser reads one text.
type configParser struct {
	*configReader

	file string
	rest string
	// scopes has the open maps, in which a variable is looked up. An included file does not see those around it.
	scopes []*configValue
}

func (p *configParser) fail() {
	p.isFaulty = true
	p.rest = ""
}

func (p *configParser) take(prefix string) bool {
	rest, hasPrefix := strings.CutPrefix(p.rest, prefix)
	p.rest = rest
	return hasPrefix
}

func (p *configParser) takeUntil(ends string) string {
	end := strings.IndexAny(p.rest, ends)
	if end < 0 {
		end = len(p.rest)
	}
	taken := p.rest[:end]
	p.rest = p.rest[end:]
	return taken
}

func (p *configParser) skipSeparators() {
	for {
		p.rest = strings.TrimLeft(p.rest, " \t\r\n,;")
		if !p.take("#") && !p.take("//") {
			return
		}
		p.takeUntil("\n")
	}
}

// enter counts a value, and reports whether it may be read. The caller decrements depth afterwards.
func (p *configParser) enter() bool {
	p.depth++
	p.values++
	if p.depth > mostConfigDepth || p.values > mostConfigValues {
		p.values = mostConfigValues // This ends the other files too.
		p.fail()
		return false
	}
	return true
}

func (p *configParser) readMap(isInBraces bool) *configValue {
	value := &configValue{file: p.file, fields: map[string]*configValue{}}
	p.scopes = append(p.scopes, value)
	defer func() { p.scopes = p.scopes[:len(p.scopes)-1] }()

	for p.skipSeparators(); p.rest != ""; p.skipSeparators() {
		if isInBraces && p.take("}") {
			return value
		}

		isQuoted := p.rest[0] == '"' || p.rest[0] == '\''
		key := p.readKey()
		isInclude := !isQuoted && strings.EqualFold(key, "include") && strings.IndexAny(p.rest, " \t") == 0
		p.rest = strings.TrimLeft(p.rest, " \t\r\n")
		if isInclude {
			maps.Copy(value.fields, p.readInclude())
			continue
		}

		if !p.take(":") {
			p.take("=")
		}
		value.fields[key] = p.readValue()
	}

	if isInBraces {
		p.fail()
	}
	return value
}

func (p *configParser) readKey() string {
	for _, quote := range []string{`"`, "'"} {
		if p.take(quote) {
			key := p.takeUntil(quote)
			p.take(quote)
			return key
		}
	}

	key := p.takeUntil(" \t\r\n:=")
	if key == "" {
		p.fail()
	}
	return key
}

func (p *configParser) readInclude() map[string]*configValue {
	defer func() { p.depth-- }()
	if !p.enter() {
		return nil
	}

	var name string
	if strings.IndexAny(p.rest, `"'`) == 0 {
		name = p.readKey()
	} else {
		name = p.takeUntil(" \t\r\n;}")
	}
	// The server joins even an absolute path to the folder of the including file.
	return p.readFile(path.Join(path.Dir(p.file), name)).fields
}

func (p *configParser) readValue() *configValue {
	defer func() { p.depth-- }()
	value := &configValue{file: p.file}
	if !p.enter() {
		return value
	}

	p.rest = strings.TrimLeft(p.rest, " \t")
	switch {
	case p.take("{"):
		return p.readMap(true)
	case p.take("["):
		value.isList = true
		for p.skipSeparators(); p.rest != "" && p.rest[0] != ']'; p.skipSeparators() {
			value.items = append(value.items, p.readValue())
		}
		if !p.take("]") {
			p.fail()
		}
	case p.take("'"):
		value.scalar = inJSON(p.takeUntil("'"))
		p.take("'")
	case p.take(`"`):
		value.scalar = inJSON(p.readEscaped())
	default:
		return p.readBare()
	}
	return value
}

// readEscaped reads up to the closing double quote.
func (p *configParser) readEscaped() string {
	escapes := map[byte]string{'t': "\t", 'n': "\n", 'r': "\r", '"': `"`, '\\': `\`}

	var text strings.Builder
	for {
		text.WriteString(p.takeUntil(`"\`))
		if p.take(`"`) {
			return text.String()
		}
		if !p.take(`\`) || p.rest == "" || escapes[p.rest[0]] == "" {
			p.fail()
			return ""
		}
		text.WriteString(escapes[p.rest[0]])
		p.rest = p.rest[1:]
	}
}

func (p *configParser) readBare() *configValue {
	word := p.takeUntil(" \t\r\n;,]}")
	value := &configValue{file: p.file, scalar: inJSON(word)}

	switch lower := strings.ToLower(word); {
	case word == "" || word[0] == '(' || strings.ContainsAny(word, `\'`): // These rare forms have rules of their own.
		p.fail()
	case lower == "true" || lower == "yes" || lower == "on":
		value.scalar = "true"
	case lower == "false" || lower == "no" || lower == "off":
		value.scalar = "false"
	case word[0] == '$' && !strings.HasPrefix(word, "$2a$"): // The latter is a password in bcrypt.
		return p.lookUp(word[1:])
	case word[0] == '-' || (word[0] >= '0' && word[0] <= '9'):
		if number, isNumber := parseNumber(lower); isNumber {
			value.scalar = number
		}
	}
	return value
}

// parseNumber reads a number that may have a unit, such as 8mb.
func parseNumber(word string) (encoded string, isNumber bool) {
	found := regexp.MustCompile(`^(-?\d+)(?:(\.\d+)|([kmgtpe])(b|i|ib)?)?$`).FindStringSubmatch(word)
	if found == nil {
		return "", false
	}
	if found[2] != "" {
		number, err := strconv.ParseFloat(word, 64)
		return inJSON(number), err == nil
	}

	number, err := strconv.ParseInt(found[1], 10, 64)
	if found[3] != "" {
		base := 1000.0
		if found[4] != "" {
			base = 1024
		}
		number *= int64(math.Pow(base, float64(strings.Index("kmgtpe", found[3])+1)))
	}
	return strconv.FormatInt(number, 10), err == nil
}

func (p *configParser) lookUp(name string) *configValue {
	for _, scope := range slices.Backward(p.scopes) {
		if defined, isDefined := scope.fields[name]; isDefined {
			p.values += len(defined.encoded())
			used := *defined
			used.file = p.file
			return &used
		}
	}

	text, isSet := p.variables[name]
	if !isSet {
		p.isFaulty = true // Its definition may be in a file that has not been read yet.
		return &configValue{file: p.file}
	}
	ofVariable := configParser{configReader: p.configReader, file: p.file, rest: text}
	return ofVariable.readValue()
}
