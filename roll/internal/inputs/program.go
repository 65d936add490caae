package inputs

import (
	"context"
	"maps"
	"path"
	"slices"
	"time"

	"tidal/roll/internal/machine"
)

// Reader reads files on the machine of a node.
type Reader interface {
	ReadInputs(ctx context.Context, request machine.InputRequest) (machine.Inputs, error)
}

// Program describes a process that reads some inputs.
type Program struct {
	// Name tells the programs of one node apart.
	Name string
	// Unit is empty for a program that another one starts. It then has no process, and its inputs need a Load.
	Unit string
	// IsOptional is set if a node need not have the program.
	IsOptional bool
	// OverwritesStart is set if the process replaces its arguments and variables with a title.
	OverwritesStart bool
	// VariablePrefix begins the variables that are settings, such as "ETCD_". It may be empty.
	VariablePrefix string
	// NameOfVariable returns the setting that a variable with that prefix stands for. It may be nil.
	NameOfVariable func(variable string) string
	// Describe returns the inputs other than the unit and the environment. It is called again once the files that it has
	// asked for have been read. It may be nil.
	Describe func(files *Files) []Input
}

// Load is the moment at which a process has read an input.
type Load struct {
	// ID changes with each such moment.
	ID string
	At time.Time
}

// Unnamed is the key in Input.Settings for the part of a file that has no names.
const Unnamed = ""

// Input is a file that a program reads, with all that the running system says about it.
type Input struct {
	Path string
	// Settings has the values by their names, in a form that disregards comments and layout. It is nil for a file that
	// is compared as a whole, and whose content stays on the machine.
	Settings map[string]string
	// Load is zero if the process reads the file when it starts.
	Load Load
	// IsRequired is set if the process must have read the file. If it is missing, the process probably runs in a container.
	IsRequired bool

	// InEffect names settings with which the process is known to run, and Differing some with which it does not.
	InEffect, Differing []string
	// IsGone reports whether the process is known to lack a setting that the file lacks too. It may be nil.
	IsGone func(name string) bool
	// IsFullyCompared is set if nothing but Differing differs.
	IsFullyCompared bool
	// IsSuspect is set if the system says that more differs, in this file or in another one.
	IsSuspect bool
	// MayBeLoaded is set if the process commonly reads or writes the file while it runs, and does not tell when.
	MayBeLoaded bool
	// isNotLoaded is set if the process may lack the file's content although the file is older.
	isNotLoaded bool
}

// Compare sorts a setting into InEffect or Differing.
func (i *Input) Compare(name string, isInEffect bool) {
	if isInEffect {
		i.InEffect = append(i.InEffect, name)
	} else {
		i.Differing = append(i.Differing, name)
	}
}

func (i *Input) isInEffect(name string) bool {
	if slices.Contains(i.InEffect, name) {
		return true
	}
	_, isWritten := i.Settings[name]
	return !isWritten && i.IsGone != nil && i.IsGone(name)
}

// Files holds what has been read from a machine so far, and notes what else is asked for.
type Files struct {
	read machine.Inputs
	// Command is the command line that the next start of the unit has, or else that of the process.
	Command []string

	texts, patterns map[string]bool
}

// Process returns the program's process.
func (f *Files) Process() *machine.Process { return &f.read.Process }

// Resolve returns the absolute path of a file that the process would open by that name.
func (f *Files) Resolve(name string) string { return ResolveIn(f.read.Process.Folder, name) }

// ResolveIn returns the absolute path of a name that may be relative to a folder.
func ResolveIn(folder, name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join("/", folder, name)
}

// Text returns the content of a file. It is empty if the file is missing, or has not been read yet.
func (f *Files) Text(file string) string {
	f.texts[file] = true
	return f.read.Files[file].Text
}

// Changed returns the time of a file's last change, or zero.
func (f *Files) Changed(file string) time.Time { return f.read.Files[file].Changed }

// Match returns the files that a pattern of the shell matches, in their order.
func (f *Files) Match(pattern string) []string {
	f.patterns[pattern] = true

	var matching []string
	for _, file := range slices.Sorted(maps.Keys(f.read.Files)) {
		if isMatch, _ := path.Match(pattern, file); isMatch && f.read.Files[file].HasText { // A bad pattern matches nothing.
			matching = append(matching, file)
		}
	}
	return matching
}
