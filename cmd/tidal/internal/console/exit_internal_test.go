package console

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/contexts"
)

func TestErrorsMapToExitCodesAndHints(t *testing.T) {
	base := errors.New("x")
	tests := []struct {
		name string
		err  error
		code fault.Code
		hint string
	}{
		{"none", nil, fault.OK, ""},
		{"plain", base, fault.Failed, ""},
		{"code", fault.WithCode(fault.Locked, base), fault.Locked, ""},
		{"outermost code", fault.WithCode(fault.Auth, fault.WithCode(fault.Locked, base)), fault.Auth, ""},
		{"code under hint", fault.WithHint(fault.WithCode(fault.Locked, base), "h"), fault.Locked, "h"},
		{"hint under code", fault.WithCode(fault.Locked, fault.WithHint(base, "h")), fault.Locked, "h"},
		{"wrapped", fmt.Errorf("w: %w", fault.WithCode(fault.Paused, fault.WithHint(base, "h"))), fault.Paused, "h"},
		{"usage", fault.Usagef("u"), fault.Usage, ""},
		{"forbidden", &api.Error{Code: api.CodeForbidden, Hint: "ask"}, fault.Auth, "ask"},
		{"unauthorized", fmt.Errorf("w: %w", &api.Error{Code: api.CodeUnauthorized}), fault.Auth, ""},
		{"not ready", &api.Error{Code: api.CodeNotReady}, fault.NotReady, ""},
		{"row not found", &api.Error{Code: api.CodeRowNotFound}, fault.Failed, ""},
		{"table not found", &api.Error{Code: api.CodeTableNotFound, Hint: "GET /v1/tables"}, fault.Failed, "`tidal tables list` lists the tables, `tidal tables create` makes one, and `tidal backup restore` brings a lost one back"},
		{"node not found", fmt.Errorf("w: %w", &api.Error{Code: api.CodeNodeNotFound, Hint: "GET /v1/nodes"}), fault.Failed, "`tidal node list` lists the nodes"},
		{"node not found, and why", fault.WithHint(&api.Error{Code: api.CodeNodeNotFound}, "its nodes are a"), fault.Failed, "its nodes are a"},
		{"unreachable", fmt.Errorf("w: %w", client.ErrUnreachable), fault.Unreachable, "is a node running there, and is that its address? --endpoint and --cluster name others"},
		{"not trusted", fmt.Errorf("w: %w: %w", client.ErrUnreachable, client.ErrTLS), fault.Auth, ""},
		{"interrupted", fmt.Errorf("w: %w", context.Canceled), fault.Interrupted, ""},
		{"bad name", &pki.Error{Code: fault.Usage, Hint: "p"}, fault.Usage, "p"},
		{"bad file", &pki.Error{Code: fault.Config}, fault.Config, ""},
		{"refused", &pki.Error{Code: fault.Refused}, fault.Refused, ""},
		{"locked", &pki.Error{Code: fault.Locked}, fault.Locked, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := fault.CodeOf(tt.err); got != tt.code {
				t.Errorf("code %d, want %d", got, tt.code)
			}
			if got := contexts.HintOf(tt.err); got != tt.hint {
				t.Errorf("hint %q, want %q", got, tt.hint)
			}
		})
	}
	if fault.WithCode(fault.Config, nil) != nil || fault.WithHint(nil, "h") != nil {
		t.Error("no error became one")
	}
}

func TestReportPrintsErrorAndHint(t *testing.T) {
	err := fmt.Errorf("put row: %w", &api.Error{Code: api.CodeTooLarge, Message: "the row is too large", Hint: "send less"})
	var b bytes.Buffer
	(&App{Stderr: &b}).ReportError(err)
	if want := "tidal: put row: the row is too large (too-large)\nhint: send less\n"; b.String() != want {
		t.Errorf("got  %q\nwant %q", b.String(), want)
	}
}

func TestInterruptionIsReportedAsSuch(t *testing.T) {
	var b bytes.Buffer
	(&App{Stderr: &b}).ReportError(fmt.Errorf("wait for the nodes: %w", context.Canceled))
	if want := "tidal: wait for the nodes: interrupted\n"; b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}
