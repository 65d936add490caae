package dev

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
)

// nodeOut is a node in the output of status.
type nodeOut struct {
	Node  string `json:"node"`
	URL   string `json:"url"`
	PID   int    `json:"pid,omitempty"` // absent if the node is stopped
	State string `json:"state"`         // running or stopped
	Log   string `json:"log"`
}

func (a *app) status(c *cli.Context) error {
	dir, err := devDir(c)
	if err != nil {
		return err
	}
	f, err := readFleet(dir)
	if err != nil {
		return err
	}
	var nodes []nodeOut
	var rows [][]string
	var stopped []string
	for _, n := range f.state.Nodes {
		out := nodeOut{Node: n.ID, URL: n.url(), State: "stopped", Log: f.logPath(n)}
		pid := "-"
		if f.runs(n) {
			out.State = "running"
			out.PID = n.PID
			pid = strconv.Itoa(n.PID)
		} else {
			stopped = append(stopped, n.ID)
		}
		nodes = append(nodes, out)
		rows = append(rows, []string{out.Node, out.URL, pid, out.State, out.Log})
	}
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(map[string][]nodeOut{"nodes": nodes})
	} else {
		err = a.WriteTable([]string{"NODE", "URL", "PID", "STATE", "LOG"}, rows)
	}
	if err != nil || len(stopped) == 0 {
		return err
	}
	return fault.WithHint(fault.WithCode(fault.Degraded, fmt.Errorf("not every node runs: %s stopped", strings.Join(stopped, ", "))),
		"`tidal dev --dir "+dir+" --detach` starts the missing nodes")
}
