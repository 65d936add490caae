package recipe

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"tidal/roll/checks"
	"tidal/roll/plans"
)

// This file finds a restart command that would stop two nodes at once, such as `ssh {host} docker compose restart` for
// two nodes on one host.

// nodeVariable is the environment variable from which a command can learn its node.
const nodeVariable = "TIDAL_NODE"

// maxSearchedFile limits the size of a program in which tidal looks for that name, in bytes.
const maxSearchedFile = 64 << 20

// CheckRestart returns a check that blocks if two nodes have the same restart command, so that it would stop both. It
// only warns if the command may learn its node from the environment, as `./restart.sh` may.
func (c *Config) CheckRestart() checks.Check {
	return c.checkRestartOf(func(string) bool { return true })
}

// checkRestartInPlan returns a check only if it blocks or warns. A patch runs the restart command on a machine that needs
// no reboot, and a plain reboot does not run it.
func (c *Config) checkRestartInPlan(p *plans.Plan) []checks.Check {
	if p.Options.Preset == plans.PresetReboot {
		return nil
	}
	check := c.checkRestartOf(func(node string) bool { return slices.Contains(p.Rolled(), node) })
	if check.Level == checks.OK {
		return nil
	}
	return []checks.Check{check}
}

func (c *Config) checkRestartOf(isRolled func(node string) bool) checks.Check {
	for _, command := range c.stoppingCommands() {
		nodeByText := map[string]string{}
		for _, m := range c.members {
			text := fill(strings.Join(command.texts(), " "), m.vars)
			other, isShared := nodeByText[text]
			nodeByText[text] = m.id

			concernsRoll := isRolled(m.id) || isRolled(other)
			if !isShared || !concernsRoll || stopsNothing(text) || readsNodeVariable(text) {
				continue
			}
			return judgeSharedCommand(command, text, other+" and "+m.id)
		}
	}
	return checks.Check{Name: checks.Restart, Level: checks.OK, Detail: "each node has a command of its own"}
}

// judgeSharedCommand judges a command that has the same filled text for two nodes.
func judgeSharedCommand(command Template, filled, nodes string) checks.Check {
	check := checks.Check{
		Name:   checks.Restart,
		Level:  checks.Block,
		Detail: fmt.Sprintf("nodes %s have the same command, so it would stop both at once: %s", nodes, shortened(filled)),
		Hint: "let the command or its unit name one node, with {node} or {port}. " +
			`If it finds its node in another way, end it with the comment "# {node}", or begin a list with "env", "NODE={node}"`,
	}

	// A command without any placeholder can only work through the environment. These programs take no node from there.
	hasPlaceholder := filled != strings.Join(command.texts(), " ")
	ignoresEnvironment := regexp.MustCompile(`(^|[\s/;&|(])(ssh|systemctl|service|supervisorctl|docker|docker-compose|podman|kubectl|pkill|killall)\s`)
	if !hasPlaceholder && !ignoresEnvironment.MatchString(filled) {
		check.Level = checks.Warn
		check.Detail = fmt.Sprintf("nodes %s have the same command, which stops both at once unless it reads %s: %s", nodes, nodeVariable, shortened(filled))
	}
	return check
}

// stoppingCommands returns the commands that end a node's process. After a drain that does so, the restart command
// usually only starts what is down, as `docker compose up` does. All nodes may share such a command.
func (c *Config) stoppingCommands() []Template {
	if !c.drainStops {
		return []Template{c.restart}
	}
	if regexp.MustCompile(`\brestart\b`).MatchString(strings.Join(c.restart.words, " ")) {
		return []Template{c.drain, c.restart}
	}
	return []Template{c.drain}
}

// stopsNothing reports whether a command only fills the key. A recipe that serves only `tidal status` may have true or
// false there.
func stopsNothing(command string) bool {
	return command == "true" || command == "false"
}

// readsNodeVariable reports whether a command mentions the variable, or names a local script that does.
func readsNodeVariable(command string) bool {
	if strings.Contains(command, nodeVariable) {
		return true
	}
	words := regexp.MustCompile(`[^\s"';&|<>()]+`).FindAllString(command, -1)
	return slices.ContainsFunc(words, namesFileWithNodeVariable)
}

//nolint:gosec // The operator's own command names the file, and only the answer leaves this function.
func namesFileWithNodeVariable(word string) bool {
	path := os.ExpandEnv(word)
	if inHome, isInHome := strings.CutPrefix(path, "~/"); isInHome {
		path = filepath.Join(os.Getenv("HOME"), inHome)
	}
	if program, err := exec.LookPath(path); err == nil {
		path = program
	}

	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxSearchedFile {
		return false
	}
	content, err := os.ReadFile(path)
	return err == nil && bytes.Contains(content, []byte(nodeVariable))
}
