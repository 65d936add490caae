package valkey

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/inputs"
	"tidal/roll/pending"
)

// This file describes what a node reads when it starts. CONFIG REWRITE and ACL SAVE write what is in effect, so the
// comparison with the running values keeps those from counting as changes.

// mostConfigFiles ends the search in files that include each other.
const mostConfigFiles = 200

// runningConfig is what a node says about its configuration.
type runningConfig struct {
	file string
	// values has the settings, and the rules of each user as "user.NAME".
	values fields
}

// PendingChanges implements system.InputSource.
func (c *cluster) PendingChanges(ctx context.Context, node inputs.Node) pending.Look {
	if _, err := node.Machine.Unit(); err != nil {
		return inputs.Unread(err)
	}

	answers := c.queries.ask(ctx, c.recipe.Node(node.ID), "INFO server", "CONFIG GET *", "ACL LIST")
	if answers[0].Err != nil {
		return inputs.Unread(answers[0].Err)
	}

	// Without the right to the other two commands, only the files are compared.
	running := runningConfig{file: parseFields(answers[0].Value)["config_file"], values: parseFields(answers[1].Value)}
	for _, line := range inputs.Lines(answers[2].Value) {
		name, rules := splitDirective(line)
		running.values[name] = rules
	}

	return node.LookAtMain(ctx, inputs.Program{OverwritesStart: true, Describe: running.describe})
}

// splitDirective returns the name and the value of a line of valkey.conf, or of the file of users.
func splitDirective(line string) (name, value string) {
	words := inputs.Words(line)
	if len(words) == 0 {
		return inputs.Unnamed, line
	}

	name = strings.ToLower(words[0])
	if name == "user" && len(words) > 1 {
		return "user." + words[1], strings.Join(words[2:], " ")
	}
	return name, strings.Join(words[1:], " ")
}

// configFiles collects a configuration with its includes.
type configFiles struct {
	files  *inputs.Files
	inputs []inputs.Input
	// lastIn has the place in inputs of the file that sets each name last.
	lastIn map[string]int
}

func (r *runningConfig) describe(files *inputs.Files) []inputs.Input {
	if r.file == "" {
		return nil
	}

	config := configFiles{files: files, lastIn: map[string]int{}}
	config.read(files.Resolve(r.file))
	config.inputs[0].IsRequired = true
	if users := r.values["aclfile"]; users != "" {
		config.read(files.Resolve(users))
	}

	for name, place := range config.lastIn {
		input := &config.inputs[place]
		running, isShown := r.values[name]
		written := input.Settings[name]

		switch {
		case slices.Contains(files.Command, "--"+name): // An argument overrides the file, as Debian's --daemonize does.
			input.Compare(name, true)
		case !isShown:
		case hasValue(name, running, written):
			input.Compare(name, true)
		case isPlainValue(running) && isPlainValue(written):
			input.Compare(name, false)
		}
	}

	for i := range config.inputs {
		config.inputs[i].IsGone = r.lacks
	}
	return append(config.inputs, inputs.TLSFiles(files, r.values)...)
}

// lacks reports whether the node has an empty setting, or no such user. CONFIG REWRITE and ACL SAVE remove those lines.
func (r *runningConfig) lacks(name string) bool {
	value, isShown := r.values[name]
	if !strings.HasPrefix(name, "user.") {
		return isShown && value == ""
	}

	_, knowsUsers := r.values["user.default"]
	return knowsUsers && !isShown
}

func (c *configFiles) read(file string) {
	isRead := slices.ContainsFunc(c.inputs, func(input inputs.Input) bool { return input.Path == file })
	if isRead || len(c.inputs) > mostConfigFiles {
		return
	}
	settings := map[string]string{}
	place := len(c.inputs)
	c.inputs = append(c.inputs, inputs.Input{Path: file, Settings: settings})

	for _, line := range inputs.Lines(c.files.Text(file)) {
		name, value := splitDirective(line)
		if !isRepeatable(name) {
			delete(settings, name) // The last line counts.
		}
		inputs.AddSetting(settings, name, value)
		c.lastIn[name] = place

		if name == "include" {
			for _, included := range c.files.Match(c.files.Resolve(value)) {
				c.read(included)
			}
		}
	}
}

func isRepeatable(name string) bool {
	return slices.Contains([]string{inputs.Unnamed, "include", "save", "client-output-buffer-limit", "rename-command", "loadmodule"}, name)
}

// hasValue reports whether a running setting has the value that a file gives it.
func hasValue(name, running, written string) bool {
	switch {
	case running == written:
		return true
	case strings.Contains(name, "pass") || strings.Contains(name, "auth") || strings.HasPrefix(name, "user."):
		return false
	case name == "notify-keyspace-events": // Valkey sorts these letters.
		return slices.Equal(slices.Sorted(slices.Values([]byte(running))), slices.Sorted(slices.Values([]byte(written))))
	case name == "client-output-buffer-limit": // A file has a line for each class of clients.
		lacks := func(line string) bool { return !strings.Contains(normalValue(running)+" ", normalValue(line)+" ") }
		return !slices.ContainsFunc(strings.Split(written, "\n"), lacks)
	}
	return normalValue(running) == normalValue(written)
}

// normalValue writes sizes in bytes, and disregards the case and the layout.
func normalValue(value string) string {
	units := map[string]uint64{"": 1, "b": 1, "k": 1e3, "kb": 1 << 10, "m": 1e6, "mb": 1 << 20, "g": 1e9, "gb": 1 << 30}

	words := strings.Fields(strings.ToLower(value))
	for i, word := range words {
		digits := strings.TrimRight(word, "kmgb")
		if number, err := strconv.ParseUint(digits, 10, 64); err == nil && units[word[len(digits):]] != 0 {
			words[i] = strconv.FormatUint(number*units[word[len(digits):]], 10)
		}
		if word == "slave" {
			words[i] = "replica"
		}
	}
	return strings.Join(words, " ")
}

// isPlainValue reports whether a value is one word or number. Valkey shows paths and lists in forms of its own.
func isPlainValue(value string) bool { return regexp.MustCompile(`^[\w-]*$`).MatchString(value) }
