package certs

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
)

func (a *app) reloadCommand() *cli.Command {
	return &cli.Command{
		Name:      "reload",
		Usage:     "make nodes reload their certificate files, and show the certificates in use",
		UsageText: "tidal certs reload [NODE …] [--cluster NAME]",
		Description: "Without NODE, reloads all nodes. Nodes also reload every few seconds and on SIGHUP. A node with unusable\n" +
			"files keeps its previous certificates; the command then prints the cause and exits with code 1.",
		Flags:  append(console.ConnectFlags(), console.OutputFlag()),
		Action: a.reload,
	}
}

// reloadResult is one node's answer to a reload.
type reloadResult struct {
	Node string `json:"node"`
	*api.Certificates
	Error string `json:"error,omitempty"` // set if the request failed
}

func (a *app) reload(c *cli.Context) error {
	names := c.Args().Slice()
	for _, name := range names {
		if err := api.CheckNode(name); err != nil {
			return fault.WithCode(fault.Usage, err)
		}
	}

	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	if len(names) == 0 {
		nodes, listErr := cl.Nodes(c.Context)
		if listErr != nil {
			return fmt.Errorf("list the nodes: %w", listErr)
		}
		for _, n := range nodes {
			names = append(names, n.Node)
		}
	}

	var all []reloadResult
	var wrong []string
	for _, name := range names {
		one := reloadResult{Node: name}
		report, askErr := cl.ReloadCerts(c.Context, name)
		switch {
		case askErr != nil:
			one.Error = askErr.Error()
			wrong = append(wrong, name+": "+one.Error)
		case report.Certificates == nil:
			one.Error = "the node reports no certificates"
			wrong = append(wrong, name+": "+one.Error)
		case report.Certificates.Problem != "":
			wrong = append(wrong, name+": "+report.Certificates.Problem)
		}
		one.Certificates = report.Certificates
		all = append(all, one)
	}

	if err = a.printReloaded(all, console.Format(c)); err != nil {
		return err
	}
	if len(wrong) == 0 && !c.Args().Present() {
		a.noteOwnStanding(c, (*standing).noteBacklog)
	}
	if len(wrong) > 0 {
		return fault.WithHint(fault.WithCode(fault.Failed, errors.New(strings.Join(wrong, "\n"))),
			"a node with unusable files keeps its previous certificate; each running node reads its files again every few seconds")
	}
	return nil
}

func (a *app) printReloaded(all []reloadResult, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(struct {
			Nodes []reloadResult `json:"nodes"`
		}{all})
	}
	var rows [][]string
	for _, r := range all {
		row := []string{r.Node, "-", "-", "-", "no answer"}
		if c := r.Certificates; c != nil {
			state := "in use since " + c.Since.Format(time.RFC3339)
			if c.Problem != "" {
				state = "not taken: the old ones stay in use"
			}
			row = []string{r.Node, shortSerial(c.Serial), c.NotAfter.Format(time.DateOnly), strconv.Itoa(len(c.Roots)), state}
		}
		rows = append(rows, row)
	}
	return a.WriteTable([]string{"NODE", "SERIAL", "EXPIRES", "ROOTS", "FILES"}, rows)
}
