package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
)

// This file looks for a leftover --force-new-cluster. A member that starts with it expels all others, and so drops the
// writes that they have acknowledged while it was away.

const (
	questionOfArguments = "whether a member runs with --force-new-cluster"
	questionOfSettings  = "whether a member's environment or files set --force-new-cluster"
)

func forceNewCluster() machine.Switch {
	return machine.Switch{
		Name:         "force-new-cluster",
		Variable:     "ETCD_FORCE_NEW_CLUSTER",
		FileFlag:     "config-file",
		FileVariable: "ETCD_CONFIG_FILE",
	}
}

// nextStart holds what is known about the next start of one node.
type nextStart struct {
	node string
	// placeOnMachine names the file or the process that turns the switch on. It is empty if there is none.
	placeOnMachine system.Reading[string]
	// hasMachineAnswered is set if that search has worked. It covers the arguments too.
	hasMachineAnswered bool
	// arguments are those of the running process.
	arguments system.Reading[[]string]
	// versions may have values beside its error.
	versions system.Reading[[]system.Version]
}

// observeNextStarts asks the nodes that would stop, and their machines. A machine answers also for a node that is down.
func (c *cluster) observeNextStarts(ctx context.Context, q *system.Question) []nextStart {
	if q.IsSwitchover() {
		return nil
	}

	starts := make([]nextStart, len(q.Nodes))
	for i, node := range q.Nodes {
		starts[i].node = node
		starts[i].arguments = system.Read(c.argumentsOf(ctx, node))
		starts[i].versions = system.Read(c.recipe.ComingVersions(ctx, q, node, "etcd"))
		if q.LogsIn {
			starts[i].placeOnMachine = system.Read(c.recipe.Machine(node).FindSwitch(ctx, forceNewCluster()))
			starts[i].hasMachineAnswered = starts[i].placeOnMachine.Err == nil
		}
	}
	return starts
}

// argumentsOf returns the command line of a member. The page is on the port for clients, unless a flag has moved all
// HTTP to another port.
func (c *cluster) argumentsOf(ctx context.Context, node string) ([]string, error) {
	const path = "debug/vars"
	values := c.recipe.Node(node).Values

	var failure error
	for _, address := range slices.Compact([]string{httpURL(values, path), parseURL(values["url"]).JoinPath(path).String()}) {
		page, err := c.queries.page(ctx, address)
		if err != nil {
			failure = err
			continue
		}

		var variables struct {
			Arguments []string `json:"cmdline"`
		}
		if json.Unmarshal([]byte(page), &variables) == nil && len(variables.Arguments) > 0 {
			return variables.Arguments, nil
		}
		failure = errors.New("its page /debug/vars has no command line")
	}
	return nil, failure
}

// forcesNewCluster reads a command line as Go's flags do, so the last occurrence counts.
func forcesNewCluster(arguments []string) bool {
	flag := regexp.MustCompile(`^--?force-new-cluster(=.*)?$`)
	isOff := regexp.MustCompile(`^=(0|f|F|false|False|FALSE)$`)

	for _, argument := range slices.Backward(arguments) {
		if found := flag.FindStringSubmatch(argument); found != nil {
			return !isOff.MatchString(found[1])
		}
	}
	return false
}

// checkNextStarts refuses the stop of a member that may start with the switch. It also returns what it could not check.
func (s *snapshot) checkNextStarts(starts []nextStart) ([]system.Unchecked, error) {
	if len(s.entries()) == 1 { // A single member has nobody to expel.
		return nil, nil
	}

	var unchecked []system.Unchecked
	for _, start := range starts {
		place := start.placeOnMachine.Value
		if forcesNewCluster(start.arguments.Value) {
			place = "its arguments"
		}
		if place != "" {
			return nil, refuseForcedStart(start.node, place)
		}

		if start.placeOnMachine.Err != nil {
			unchecked = append(unchecked, system.Unchecked{Question: questionOfSettings, Why: start.placeOnMachine.Err})
		}
		if start.arguments.Err != nil && !start.hasMachineAnswered && s.byNode(start.node).answers() {
			unchecked = append(unchecked, system.Unchecked{Question: questionOfArguments, Why: start.arguments.Err})
		}
	}
	return unchecked, nil
}

func refuseForcedStart(node, place string) error {
	return system.Refuse(
		fmt.Sprintf("%s has --force-new-cluster in %s, so its next start would expel the other members", node, place),
		fmt.Sprintf("remove that setting wherever it is set. If %s still runs with it, restart that member once by hand afterwards, "+
			"because tidal cannot tell that its next start will be without it", node))
}
