package inputs

import (
	"context"
	"errors"
	"maps"
	"slices"

	"tidal/roll/internal/machine"
	"tidal/roll/pending"
)

// mostReadings limits the logins of one look. Each level of includes may need one.
const mostReadings = 10

var errRestless = errors.New("its files change all the time, or include each other too deeply")

// Node looks at the programs of one node.
type Node struct {
	ID      string
	Machine machine.Machine
	Memory  *Memory
}

// LookAtMain is like Look, for the program in the node's own unit.
func (n Node) LookAtMain(ctx context.Context, program Program) pending.Look {
	unit, err := n.Machine.Unit()
	if err != nil {
		return Unread(err)
	}

	program.Name = "main"
	program.Unit = unit
	return n.Look(ctx, program)
}

// Look returns the pending changes of a program on the node's machine.
func (n Node) Look(ctx context.Context, program Program) pending.Look {
	return n.LookThrough(ctx, n.Machine, program)
}

// LookThrough is like Look, but gets the files from another source than the machine.
func (n Node) LookThrough(ctx context.Context, reader Reader, program Program) pending.Look {
	name := n.ID + "." + program.Name
	earlier := n.Memory.load(name)

	seen, err := readSteadily(ctx, reader, &program, earlier)
	if program.IsOptional && errors.Is(err, machine.ErrUnitDoesNotRun) {
		return pending.Look{}
	}
	if err != nil {
		return Unread(err)
	}

	look, remembered := seen.judge(earlier)
	n.Memory.store(name, remembered)
	return look
}

// Unread returns a look that has failed.
func Unread(cause error) pending.Look { return pending.Look{Unread: []string{cause.Error()}} }

// sighting is one reading of all inputs of a program.
type sighting struct {
	machine.Inputs

	inputs []Input
	// request asks for all that these inputs need.
	request machine.InputRequest
}

// readSteadily reads until it has every file that the others name, and until they are as they were before. A tool that
// rewrites a file leaves it empty for a moment, so new content counts only once it has been read twice. Usually the
// first reading is enough, because it asks for the files of the earlier look.
func readSteadily(ctx context.Context, reader Reader, program *Program, earlier *record) (*sighting, error) {
	request := earlier.Request
	request.Unit = program.Unit
	formerSums := earlier.Sums

	for range mostReadings {
		read, err := reader.ReadInputs(ctx, request)
		if err != nil {
			return nil, err
		}

		seen := describe(program, read)
		sums := seen.sums()
		if covers(&request, &seen.request) && maps.Equal(sums, formerSums) {
			return seen, nil
		}

		formerSums = sums
		request.Texts = union(request.Texts, seen.request.Texts)
		request.Patterns = union(request.Patterns, seen.request.Patterns)
		request.Sums = union(request.Sums, seen.request.Sums)
	}
	return nil, errRestless
}

func describe(program *Program, read machine.Inputs) *sighting {
	files := &Files{read: read, Command: read.Process.Arguments, texts: map[string]bool{}, patterns: map[string]bool{}}
	seen := &sighting{Inputs: read}

	var all []Input
	if program.Unit != "" {
		all = describeUnit(program, files)
	}
	if program.Describe != nil {
		all = append(all, program.Describe(files)...)
	}

	for _, input := range all {
		if slices.ContainsFunc(seen.inputs, func(listed Input) bool { return listed.Path == input.Path }) {
			continue
		}
		seen.inputs = append(seen.inputs, input)
		if !files.texts[input.Path] {
			seen.request.Sums = append(seen.request.Sums, input.Path)
		}
	}

	// The machine sends the files of the unit unasked.
	for _, file := range slices.Concat(read.Process.UnitFiles, read.Process.EnvironmentFiles) {
		delete(files.texts, file)
	}
	seen.request.Texts = slices.Sorted(maps.Keys(files.texts))
	seen.request.Patterns = slices.Sorted(maps.Keys(files.patterns))
	return seen
}

func (s *sighting) sums() map[string]string {
	sums := map[string]string{}
	for _, input := range s.inputs {
		sums[input.Path] = s.digest(s.Files[input.Path].Sum)
	}
	return sums
}

func covers(asked, needed *machine.InputRequest) bool {
	hasAll := func(have, want []string) bool { return len(union(have, want)) == len(union(have, nil)) }
	return hasAll(asked.Texts, needed.Texts) && hasAll(asked.Patterns, needed.Patterns) && hasAll(asked.Sums, needed.Sums)
}

func union(some, others []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(some, others))))
}
