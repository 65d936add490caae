package system

import (
	"maps"
	"slices"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/inputs"
)

// FlagsOf returns a setting for each flag of a command line. It leaves out the program, because an upgrade may move that.
func FlagsOf(commandLine []string) []facts.Setting {
	flags := inputs.Flags(commandLine[min(len(commandLine), 1):])

	var settings []facts.Setting
	for _, name := range slices.Sorted(maps.Keys(flags)) {
		settings = append(settings, facts.Setting{Name: name, Value: flags[name], Origin: facts.OriginUnit})
	}
	return settings
}
