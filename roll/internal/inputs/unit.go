package inputs

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file reads a unit, its drop-ins and its files of variables as systemd.exec(5) describes them, and compares them
// with the arguments and the variables of the running process.

// unit is what the next start of a program would have.
type unit struct {
	program *Program
	files   *Files
	inputs  []Input

	// variables has the last value of each one, and namedIn the places in inputs that set it.
	variables map[string]string
	namedIn   map[string][]int
	// command is the last ExecStart, which is in inputs[commandIn].
	command          []string
	commandIn        int
	environmentFiles []string
}

func describeUnit(program *Program, files *Files) []Input {
	process := files.Process()
	u := unit{program: program, files: files, variables: map[string]string{}, namedIn: map[string][]int{}}
	u.environmentFiles = slices.Clone(process.EnvironmentFiles)

	// Drop-ins apply in the order of their names, whatever their folder is.
	unitFiles := slices.Clone(process.UnitFiles)
	if len(unitFiles) > 1 {
		slices.SortStableFunc(unitFiles[1:], func(a, b string) int { return strings.Compare(path.Base(a), path.Base(b)) })
	}
	for _, file := range unitFiles {
		u.readUnitFile(file)
	}
	for _, file := range u.environmentFiles {
		u.readEnvironmentFile(file)
	}

	if len(u.command) > 0 && program.OverwritesStart {
		files.Command = u.command
	}
	if !program.OverwritesStart {
		u.compareVariables()
		u.compareCommand()
	}
	return append(u.inputs, u.scripts()...)
}

func (u *unit) readUnitFile(file string) {
	u.inputs = append(u.inputs, Input{Path: file, Settings: map[string]string{}, isNotLoaded: u.files.Process().HasStaleUnit})
	place := len(u.inputs) - 1
	settings := u.inputs[place].Settings

	for _, line := range joinedLines(u.files.Text(file)) {
		directive, value, isDirective := strings.Cut(line, "=")
		directive = strings.TrimSpace(directive)
		value = strings.TrimSpace(value)

		switch {
		case !isDirective, directive == "Description", directive == "Documentation":
		case directive == "Environment" && value != "":
			for _, assignment := range Words(value) {
				variable, content, _ := strings.Cut(assignment, "=")
				u.setVariable(place, variable, content)
			}
		case directive == "ExecStart":
			u.command = Words(strings.TrimLeft(value, "-@:+!"))
			u.commandIn = place
			addFlags(settings, u.command, directive)
		case directive == "EnvironmentFile":
			// systemd lists a new one only after its next reload.
			named := strings.TrimPrefix(value, "-")
			if path.IsAbs(named) && !strings.ContainsAny(named, "%*") && !slices.Contains(u.environmentFiles, named) {
				u.environmentFiles = append(u.environmentFiles, named)
			}
			AddSetting(settings, directive, value)
		default:
			AddSetting(settings, directive, value)
		}
	}
}

func (u *unit) readEnvironmentFile(file string) {
	u.inputs = append(u.inputs, Input{Path: file, Settings: map[string]string{}})
	place := len(u.inputs) - 1

	for _, line := range joinedLines(u.files.Text(file)) {
		variable, value, isAssignment := strings.Cut(line, "=")
		if !isAssignment {
			AddSetting(u.inputs[place].Settings, Unnamed, line)
			continue
		}

		value = strings.TrimSpace(value)
		if words := Words(value); len(words) == 1 && strings.ContainsAny(value[:1], `"'`) {
			value = words[0]
		}
		u.setVariable(place, strings.TrimSpace(variable), value)
	}
}

func (u *unit) setVariable(place int, variable, value string) {
	u.variables[variable] = value
	u.namedIn[variable] = append(u.namedIn[variable], place)
	for name, content := range u.settingsOf(variable, value) {
		AddSetting(u.inputs[place].Settings, name, content)
	}
}

// settingsOf returns the settings that a variable stands for. Those of one such as DAEMON_ARGS are its flags.
func (u *unit) settingsOf(variable, value string) map[string]string {
	settings := map[string]string{}
	switch {
	case strings.HasPrefix(value, "--"):
		addFlags(settings, Words(value), variable)
	case u.isSetting(variable) && u.program.NameOfVariable != nil:
		AddSetting(settings, u.program.NameOfVariable(variable), value)
	default:
		AddSetting(settings, variable, value)
	}
	return settings
}

func (u *unit) isSetting(variable string) bool {
	return u.program.VariablePrefix != "" && strings.HasPrefix(variable, u.program.VariablePrefix)
}

func (u *unit) compareVariables() {
	running := u.files.Process().Variables
	for variable, value := range u.variables {
		// systemd expands and unescapes more than this file does, so only a plain value proves a difference.
		isPlain := !strings.ContainsAny(value, `%\"'`)
		was, isSet := running[variable]
		if !isPlain && (was != value || !isSet) {
			continue
		}

		places := u.namedIn[variable]
		former := map[string]string{}
		if isSet {
			former = u.settingsOf(variable, was)
		}
		compareSettings(&u.inputs[places[len(places)-1]], former, u.settingsOf(variable, value))
	}

	// A setting that only the process has was removed, unless a script sets it. It was in the file that was written last.
	if len(u.inputs) == 0 || !u.startsProgramItself() {
		return
	}
	newest := &u.inputs[0]
	for i := range u.inputs {
		if u.files.Changed(u.inputs[i].Path).After(u.files.Changed(newest.Path)) {
			newest = &u.inputs[i]
		}
	}
	for variable, value := range running {
		if _, isNamed := u.variables[variable]; !isNamed && u.isSetting(variable) {
			compareSettings(newest, u.settingsOf(variable, value), nil)
		}
	}
}

// startsProgramItself reports whether no wrapper stands between the unit and the process. The first argument of a
// script, such as Patroni, is its interpreter.
func (u *unit) startsProgramItself() bool {
	arguments := u.files.Process().Arguments
	return len(u.command) > 0 && slices.Contains(arguments[:min(len(arguments), 2)], u.command[0])
}

func (u *unit) compareCommand() {
	if !u.startsProgramItself() {
		return
	}

	arguments := u.files.Process().Arguments
	running := map[string]string{}
	addFlags(running, arguments[slices.Index(arguments, u.command[0]):], "ExecStart")
	coming := map[string]string{}
	addFlags(coming, u.command, "ExecStart")

	// What systemd expands may become any value, and any number of flags.
	hasExpansion := false
	for name, value := range maps.Clone(coming) {
		if strings.ContainsAny(value, `$%\`) {
			hasExpansion = true
			delete(coming, name)
		}
	}
	if hasExpansion {
		maps.DeleteFunc(running, func(name, _ string) bool { return coming[name] == "" })
	}
	compareSettings(&u.inputs[u.commandIn], running, coming)
}

func compareSettings(input *Input, running, coming map[string]string) {
	for _, name := range union(slices.Collect(maps.Keys(running)), slices.Collect(maps.Keys(coming))) {
		input.Compare(name, running[name] == coming[name])
	}
}

// scripts returns the wrapper through which the unit starts its program, as installers such as kubespray write one.
func (u *unit) scripts() []Input {
	if len(u.command) == 0 {
		return nil
	}

	script := u.command[0]
	isShell := slices.Contains([]string{"sh", "bash", "dash"}, path.Base(script))
	if isShell && len(u.command) > 1 {
		script = u.command[1]
	}
	// An upgrade replaces the program itself, which is no change of its inputs.
	isWrapper := isShell || strings.HasSuffix(script, ".sh") || (!u.startsProgramItself() && !u.program.OverwritesStart)
	if !isWrapper || strings.HasPrefix(script, "-") {
		return nil
	}

	script = u.files.Resolve(script)
	text := u.files.Text(script)
	if strings.ContainsRune(text, 0) || text == "" {
		return nil
	}

	input := Input{Path: script, Settings: map[string]string{}}
	for _, line := range joinedLines(text) {
		addFlags(input.Settings, Words(line), Unnamed)
		if command, becomesProcess := strings.CutPrefix(line, "exec "); becomesProcess && !u.program.OverwritesStart {
			u.compareWithProcess(&input, Words(command))
		}
	}
	return []Input{input}
}

// compareWithProcess finds the flags to which a script gives another plain value than the process has.
func (u *unit) compareWithProcess(script *Input, command []string) {
	running := map[string]string{}
	addFlags(running, u.files.Process().Arguments, Unnamed)
	coming := map[string]string{}
	addFlags(coming, command, Unnamed)

	for name, value := range coming {
		isPlain := !strings.ContainsAny(value, "$`\\<>|&;*~#")
		if name != Unnamed && isPlain && running[name] != "" && running[name] != value {
			script.Compare(name, false)
		}
	}
}

// Flags returns the flags of a running program by their names. The words before the first flag get the name ExecStart.
func Flags(arguments []string) map[string]string {
	flags := map[string]string{}
	addFlags(flags, arguments, "ExecStart")
	return flags
}

// addFlags adds each flag of a command line as a setting. The words before the first flag get the name rest.
func addFlags(settings map[string]string, words []string, rest string) {
	// A password may begin with a dash too, and must not become a name. So a flag with one dash is short, or has a hyphen.
	isFlag := regexp.MustCompile(`^(--[A-Za-z][\w.-]{0,63}|-[A-Za-z]{1,4}|-[a-z]+([-_][a-z]+)+)(=|$)`)

	name := rest
	for _, word := range words {
		flag := strings.TrimLeft(word, "-")
		if !isFlag.MatchString(word) {
			AddSetting(settings, name, word)
			continue
		}

		flag, value, hasValue := strings.Cut(flag, "=")
		name = flag
		AddSetting(settings, name, "-") // This keeps a switch from being empty.
		if hasValue {
			AddSetting(settings, name, value)
		}
	}
}

// FlagValue returns the last value that a command line gives to one of some flags, or "".
func FlagValue(command []string, flags ...string) string {
	found := ""
	for i, word := range command {
		flag, value, hasValue := strings.Cut(strings.TrimLeft(word, "-"), "=")
		switch {
		case !strings.HasPrefix(word, "-") || !slices.Contains(flags, flag):
		case hasValue:
			found = value
		case i+1 < len(command):
			found = command[i+1]
		}
	}
	return found
}
