package machine

import (
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file reads what a process was started with, and the files that its next start would read.

//go:embed inputs.sh
var inputsScript string

// longestText is the size above which a file counts as a whole, and not as one with settings.
const longestText = 1 << 20

// ErrUnitDoesNotRun says that systemd does not know a unit, or that the unit has no process.
var ErrUnitDoesNotRun = errors.New("systemd shows no process of the unit")

// InputRequest names what ReadInputs shall read. All paths are absolute.
type InputRequest struct {
	// Unit is a systemd unit, or empty. Its own files and its files of variables are read too.
	Unit string
	// Texts are read whole, and so are the files that match Patterns. Of Sums, only the checksums leave the machine.
	Texts, Patterns, Sums []string
}

// Inputs is the answer of ReadInputs. It may hold secrets, so no part but a path may be printed or stored.
type Inputs struct {
	// Identity differs between machines, and is not known outside of this one.
	Identity string
	Process  Process
	// Files has an entry for each file that was asked for, even if it is missing.
	Files map[string]File
}

// Process is the main process of a unit.
type Process struct {
	// ID changes with each start.
	ID string
	// Started is in the time of the machine, like File.Changed.
	Started   time.Time
	User      string
	Folder    string
	Arguments []string
	Variables map[string]string
	// Addresses has those on which the process listens, by their ports and in the kernel's notation. It lacks the ports that
	// the kernel may have picked at random.
	Addresses map[int][]string

	// UnitFiles has the unit's own file and its drop-ins.
	UnitFiles        []string
	EnvironmentFiles []string
	// HasStaleUnit is set if systemd has not read the present UnitFiles.
	HasStaleUnit bool
}

// File is a file on a machine.
type File struct {
	// Sum is empty if the file is missing or unreadable.
	Sum          string
	IsUnreadable bool
	Text         string
	HasText      bool
	// Changed is the last change of the file or of the link to it. Unlike the time of modification, no tool can set it back.
	Changed time.Time
	Owner   string
	// IsOfPackage and IsOfDelivery are set if a package or `tidal certs` has brought exactly this content.
	IsOfPackage, IsOfDelivery bool
}

// Unit returns the node's systemd unit, and fails if tidal knows none or cannot log in.
func (m Machine) Unit() (string, error) { return m.unit, m.checkHasUnit() }

// ReadInputs answers a request with one login.
func (m Machine) ReadInputs(ctx context.Context, request InputRequest) (Inputs, error) {
	arguments := []string{request.Unit}
	for _, path := range request.Sums {
		arguments = append(arguments, "sum:"+path)
	}
	for _, path := range request.Texts {
		arguments = append(arguments, "text:"+path)
	}
	for _, pattern := range request.Patterns {
		arguments = append(arguments, "list:"+pattern)
	}

	runs, answer, err := m.askScriptWithin(ctx, quickScriptLimit, inputsScript, arguments...)
	if err != nil {
		return Inputs{}, err
	}
	if !runs {
		return Inputs{}, fmt.Errorf("%w %s", ErrUnitDoesNotRun, request.Unit)
	}
	return parseInputs(answer, request.Unit != "")
}

func parseInputs(answer string, hasProcess bool) (Inputs, error) {
	inputs := Inputs{Files: map[string]File{}}
	described := map[string]string{}
	path := ""

	for line := range strings.Lines(answer) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if slices.Contains([]string{"text", "folder", "arguments", "variables"}, key) {
			decoded, err := base64.StdEncoding.DecodeString(value)
			if err != nil {
				return Inputs{}, errUnreadableInputs
			}
			value = string(decoded)
		}

		switch key {
		case "unit":
			if !slices.Contains(inputs.Process.UnitFiles, value) {
				inputs.Process.UnitFiles = append(inputs.Process.UnitFiles, value)
			}
		case "environment":
			inputs.Process.EnvironmentFiles = append(inputs.Process.EnvironmentFiles, value)
		case "file":
			path = value
			inputs.Files[path] = File{}
		case "unreadable", "text", "sum", "status", "maker":
			inputs.Files[path] = inputs.Files[path].with(key, value)
		default:
			described[key] = value
		}
	}

	inputs.Identity = described["identity"]
	if inputs.Identity == "" {
		return Inputs{}, errUnreadableInputs
	}
	if !hasProcess {
		return inputs, nil
	}
	err := inputs.Process.read(described)
	return inputs, err
}

var errUnreadableInputs = errors.New("its machine has described the node's files in an unknown form")

// with returns the file with one more line of its description.
func (f File) with(key, value string) File {
	switch key {
	case "unreadable":
		f.IsUnreadable = true
	case "text":
		if len(value) <= longestText {
			f.Text = value
			f.HasText = true
			// The machine has read the file again for its checksum, and somebody may have written it in between.
			f.Sum = fmt.Sprintf("%x", sha256.Sum256([]byte(value)))
		}
	case "sum":
		f.Sum = cmp.Or(f.Sum, value)
	case "maker":
		f.IsOfPackage = value == "package"
		f.IsOfDelivery = value == "delivery"
	case "status":
		owner, seconds, _ := strings.Cut(value, " ")
		f.Owner = owner
		if changed := timeOfSeconds(seconds); changed.After(f.Changed) { // A link has two such lines.
			f.Changed = changed
		}
	}
	return f
}

// timeOfSeconds reads a time such as 1799508464.25. Some languages of a machine write a comma there.
func timeOfSeconds(text string) time.Time {
	seconds, _ := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64) // A file without a time counts as old.
	return time.UnixMicro(int64(seconds * 1e6))
}

func (p *Process) read(described map[string]string) error {
	var boot, now string
	var pid int
	var startTicks, ticksPerSecond, uptime float64
	_, processErr := fmt.Sscan(described["process"], &boot, &pid, &startTicks)
	_, clockErr := fmt.Sscan(described["ticks"]+" "+described["clock"], &ticksPerSecond, &uptime, &now)
	if processErr != nil || clockErr != nil || ticksPerSecond <= 0 {
		return errUnreadableInputs
	}

	age := time.Duration((uptime - startTicks/ticksPerSecond) * float64(time.Second))
	p.ID = described["process"]
	p.Started = timeOfSeconds(now).Add(-age)
	p.User = described["user"]
	p.Folder = described["folder"]
	p.HasStaleUnit = described["stale"] == "yes"
	p.Arguments = strings.Split(strings.TrimRight(described["arguments"], "\x00"), "\x00")

	p.Addresses = addressesByPort(described["addresses"], described["random"])

	p.Variables = map[string]string{}
	for variable := range strings.SplitSeq(described["variables"], "\x00") {
		if name, value, isVariable := strings.Cut(variable, "="); isVariable {
			p.Variables[name] = value
		}
	}
	return nil
}

// addressesByPort reads words such as 0100007F:0016, and leaves out the ports in the kernel's range of random ones.
func addressesByPort(addresses, randomRange string) map[int][]string {
	var lowestRandom, highestRandom int
	_, _ = fmt.Sscan(randomRange, &lowestRandom, &highestRandom) // Without the range, each port counts.

	byPort := map[int][]string{}
	for address := range strings.FieldsSeq(addresses) {
		host, hexPort, _ := strings.Cut(address, ":")
		number, err := strconv.ParseUint(hexPort, 16, 16)
		if port := int(number); err == nil && (port < lowestRandom || port > highestRandom) {
			byPort[port] = append(byPort[port], host)
		}
	}
	return byPort
}
