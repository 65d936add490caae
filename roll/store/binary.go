package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/elf"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// Binary is a tidal executable for the nodes to run.
type Binary struct {
	Name     string
	SHA256   string
	Platform string // such as linux/amd64, or empty if unknown
	Content  []byte
}

// ReadBinary reads a binary from a file.
func ReadBinary(path string) (*Binary, error) {
	content, err := files.ReadLimited(path, api.MaxProgram)
	if err != nil {
		return nil, fmt.Errorf("read the binary: %w", err)
	}
	if len(content) == 0 {
		return nil, fmt.Errorf("%s is empty", path)
	}
	sum := sha256.Sum256(content)
	return &Binary{Name: path, SHA256: hex.EncodeToString(sum[:]), Platform: platform(content), Content: content}, nil
}

// platform returns the platform that an executable was built for, such as "linux/amd64". It returns
// "" if content is not an ELF file.
func platform(content []byte) string {
	f, err := elf.NewFile(bytes.NewReader(content))
	if err != nil {
		return ""
	}
	architectures := map[elf.Machine]string{
		elf.EM_X86_64:    "amd64",
		elf.EM_AARCH64:   "arm64",
		elf.EM_386:       "386",
		elf.EM_ARM:       "arm",
		elf.EM_RISCV:     "riscv64",
		elf.EM_S390:      "s390x",
		elf.EM_PPC64:     "ppc64le",
		elf.EM_LOONGARCH: "loong64",
	}
	arch, known := architectures[f.Machine]
	if !known {
		arch = f.Machine.String()
	}
	return "linux/" + arch
}

// Programs asks a node for the list of its binaries.
func (c *Cluster) Programs(ctx context.Context, node string) (api.Programs, error) {
	a, err := c.address(node)
	if err != nil {
		return api.Programs{}, err
	}
	return c.Client.Programs(ctx, a)
}

// Running returns the SHA-256 of a node's running binary.
func (c *Cluster) Running(ctx context.Context, node string) (string, error) {
	p, err := c.Programs(ctx, node)
	return p.Running.SHA256, err
}

// Ask asks each node of v for the list of its binaries, and stores the hash of the running one in
// Node.Binary. It returns the lists, and the errors of the nodes that did not answer. Both maps are
// keyed by node id.
func (c *Cluster) Ask(ctx context.Context, v *clusterview.View) (all map[string]api.Programs, problems map[string]error) {
	all = map[string]api.Programs{}
	problems = map[string]error{}

	var mu sync.Mutex
	roll.AskEach(v.Nodes, func(i int, _ clusterview.Node) {
		n := &v.Nodes[i]
		var p api.Programs
		err := errors.New(n.Why())
		if n.Live() {
			p, err = c.Programs(ctx, n.ID)
		}
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			problems[n.ID] = err
			return
		}
		all[n.ID] = p
		n.Binary = p.Running.SHA256
	})
	return all, problems
}

// CheckBinary checks that the nodes of p can get the wanted binary or version. b is the file to
// upload, or nil. The maps all and problems are the results of Ask. With any driver but
// DriverInPlace, a mismatch is only a warning, because the driver may install the binary itself.
func CheckBinary(p *plans.Plan, b *Binary, all map[string]api.Programs, problems map[string]error) checks.Check {
	c := checks.Check{Name: checks.Binary, Level: checks.OK}
	if tooOld, isRefused := errors.AsType[*api.Error](api.CheckBinaryRelease(p.Options.Version)); isRefused {
		return checks.Check{Name: checks.Binary, Level: checks.Block, Detail: tooOld.Message, Hint: tooOld.Hint}
	}

	want := wantedText(p.Options, b)
	var wrong, unknown []string
	for _, id := range p.Rolled() {
		if err := problems[id]; err != nil {
			unknown = append(unknown, fmt.Sprintf("%s (%v)", id, err))
			continue
		}
		if why := whyUnfit(all[id], p.Options.TargetOf(id), b); why != "" {
			wrong = append(wrong, id+" "+why)
		}
	}

	switch {
	case len(wrong) > 0:
		c.Level = checks.Block
		c.Detail = phrase.FirstItems("node ", wrong, "; ")
		c.Hint = unfitHint(p.Options, b)
		if p.Options.Driver != plans.DriverInPlace {
			c.Level = checks.Warn
			c.Hint = ""
			c.Detail += "; the restart must install it"
		}
	case len(unknown) > 0 && p.Options.Binary != "":
		c.Level = checks.Block
		c.Detail = "the binaries of these nodes are unknown: " + phrase.FirstNames(unknown)
		c.Hint = "bring them back first, or leave them out with --skip"
	case len(unknown) > 0:
		c.Level = checks.Warn
		c.Detail = "the installed binaries of these nodes are unknown: " + phrase.FirstNames(unknown)
	case b != nil:
		c.Detail = want + " is sent and checked on every node before the first stop"
	default:
		c.Detail = want + " is present on every node"
		if p.Options.Driver == plans.DriverInPlace {
			c.Detail += ", and is checked there before the first stop"
		}
	}
	return c
}

// wantedText names the wanted binary or version for the operator.
func wantedText(o plans.Options, b *Binary) string {
	switch {
	case len(o.Targets) > 0:
		return "its own former binary"
	case o.Binary == "":
		return o.Version
	case o.Version != "":
		return fmt.Sprintf("%s (the binary %.12s)", o.Version, o.Binary)
	case b != nil:
		return fmt.Sprintf("%s (the binary %.12s)", b.Name, o.Binary)
	}
	return fmt.Sprintf("the binary %.12s", o.Binary)
}

// unfitHint returns the hint for nodes that cannot get the wanted binary or version. The hint
// depends on the kind of roll. A saved plan cannot be combined with --binary, so its binary must be
// uploaded beforehand with `tidal roll stage`. Such an upload would not help --upgrade-to, which
// uses only the installed binary.
func unfitHint(o plans.Options, b *Binary) string {
	switch {
	case b != nil:
		return "roll each platform separately, with --only and its own --binary"
	case o.Binary != "":
		return "upload the binary first: tidal roll stage --binary FILE"
	}
	return "roll with --binary FILE, or install the binary yourself"
}

// whyUnfit returns the reason that a node cannot get the wanted binary or version, or "".
func whyUnfit(p api.Programs, wanted plans.Target, b *Binary) string {
	machine := p.Running.OS + "/" + p.Running.Arch
	here := slices.Concat([]api.Program{p.Running}, p.Staged)
	for _, x := range []*api.Program{p.Installed, p.Previous} {
		if x != nil {
			here = append(here, *x)
		}
	}
	switch {
	case b != nil && b.Platform != "" && b.Platform != machine:
		return fmt.Sprintf("is %s, and %s is for %s", machine, b.Name, b.Platform)
	case b != nil:
		return ""
	case wanted.Binary != "":
		if !slices.ContainsFunc(here, func(x api.Program) bool { return x.SHA256 == wanted.Binary }) {
			return fmt.Sprintf("has no binary %.12s", wanted.Binary)
		}
	case p.Installed == nil:
		return "has no binary at " + p.Running.Path
	case p.Installed.Problem != "":
		return "cannot use its binary: " + p.Installed.Problem
	case p.Installed.Version != wanted.Version:
		return fmt.Sprintf("has %s at %s, and %s is wanted", p.Installed.Version, p.Installed.Path, wanted.Version)
	}
	return ""
}

// Staged is the result of sending a binary to a node.
type Staged struct {
	Node string
	// Sent is set if the node lacked the binary, so that it had to be uploaded.
	Sent bool
	api.Program
}

// Stage uploads the binary b, whose SHA-256 is sum, to each of the nodes that lacks it, one node at
// a time. Each node verifies the hash, and checks that it could start with that binary. b may be
// nil if all nodes are expected to have the binary already. Stage calls say for each node that
// succeeds, and returns an error that names the nodes that failed.
func (c *Cluster) Stage(ctx context.Context, nodes []string, sum string, b *Binary, say func(Staged)) error {
	failed := map[string][]string{} // nodes by message
	var hint string
	for _, id := range nodes {
		s, err := c.stage(ctx, id, sum, b)
		if err == nil {
			say(s)
			continue
		}
		text := err.Error()
		if e, ok := errors.AsType[*api.Error](err); ok {
			text = e.Message
			hint = e.Hint
		}
		failed[text] = append(failed[text], id)
	}

	if len(failed) == 0 {
		return nil
	}

	// Nodes with the same message are listed together.
	var parts []string
	for _, text := range slices.Sorted(maps.Keys(failed)) {
		who := failed[text]
		slices.Sort(who)
		parts = append(parts, "node "+strings.Join(who, ", ")+": "+text)
	}
	return &api.Error{Code: api.CodeCheckFailed, Message: strings.Join(parts, "; "), Hint: hint}
}

func (c *Cluster) stage(ctx context.Context, node, sum string, b *Binary) (Staged, error) {
	s := Staged{Node: node}
	a, err := c.address(node)
	if err != nil {
		return s, err
	}
	s.Program, err = c.Client.CheckProgram(ctx, a, sum)
	if b != nil && api.CodeOf(err) == api.CodeNotFound {
		s.Sent = true
		s.Program, err = c.Client.SendProgram(ctx, a, sum, b.Content)
	}
	if err != nil {
		return s, err
	}

	// A node of the release before accepts older binaries than this command can work with.
	return s, api.CheckBinaryRelease(s.Version)
}
