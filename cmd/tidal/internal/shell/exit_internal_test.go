package shell

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
	"tidal/roll/generic"
)

func TestSilentNodesThatWantTLSGetAHintWithItsFlags(t *testing.T) {
	for why, flag := range map[string]string{
		"gRPC: error reading server preface: EOF":                                "--ca",
		"gRPC: error reading server preface: remote error: tls: bad certificate": "client certificate",
		"gRPC: write tcp 10.0.0.1:2379: write: broken pipe":                      "--cert",
		"gRPC: write tcp 10.0.0.1:2379: write: connection reset by peer":         "--cert",
		"remote error: tls: certificate required":                                "--cert",
	} {
		if hint := HintOf(&generic.SilentError{Nodes: 3, Why: why}); !strings.Contains(hint, flag) {
			t.Errorf("%s: the hint is %q", why, hint)
		}
	}
}

func TestEachSignOfARefusedClientCertificateGetsAHintAboutTrust(t *testing.T) {
	for _, why := range []string{
		"gRPC: error reading server preface: remote error: tls: unknown certificate authority",
		"remote error: tls: unknown certificate authority",
		"gRPC: error reading server preface: EOF",
		"gRPC: write tcp 10.0.0.1:2379: write: broken pipe",
	} {
		if hint := HintOf(&generic.SilentError{Nodes: 1, Why: why}); !strings.Contains(hint, "trust") {
			t.Errorf("%s: the hint is %q", why, hint)
		}
	}
}

func TestSilentNodesWithoutTLSGetAHintThatRemovesIt(t *testing.T) {
	for _, why := range []string{
		"gRPC: authentication handshake failed: EOF",
		"tls: first record does not look like a TLS handshake",
		"http: server gave HTTP response to HTTPS client",
	} {
		hint := HintOf(&generic.SilentError{Nodes: 1, Why: why})
		if !strings.Contains(hint, "without --ca") || !strings.Contains(hint, "replaces the whole recipe") {
			t.Errorf("%s: the hint is %q", why, hint)
		}
	}
}

func TestErrorsMapToExitCodesAndHints(t *testing.T) {
	base := errors.New("x")
	tests := []struct {
		name string
		err  error
		code ExitCode
		hint string
	}{
		{"none", nil, ExitOK, ""},
		{"plain", base, ExitFailed, ""},
		{"code", WithCode(ExitLocked, base), ExitLocked, ""},
		{"outermost code", WithCode(ExitAuth, WithCode(ExitLocked, base)), ExitAuth, ""},
		{"code under hint", WithHint(WithCode(ExitLocked, base), "h"), ExitLocked, "h"},
		{"hint under code", WithCode(ExitLocked, WithHint(base, "h")), ExitLocked, "h"},
		{"wrapped", fmt.Errorf("w: %w", WithCode(ExitPaused, WithHint(base, "h"))), ExitPaused, "h"},
		{"usage", Usagef("u"), ExitUsage, ""},
		{"forbidden", &api.Error{Code: api.CodeForbidden, Hint: "ask"}, ExitAuth, "ask"},
		{"unauthorized", fmt.Errorf("w: %w", &api.Error{Code: api.CodeUnauthorized}), ExitAuth, ""},
		{"not ready", &api.Error{Code: api.CodeNotReady}, ExitNotReady, ""},
		{"row not found", &api.Error{Code: api.CodeRowNotFound}, ExitFailed, ""},
		{"table not found", &api.Error{Code: api.CodeTableNotFound, Hint: "GET /v1/tables"}, ExitFailed, "`tidal tables list` lists the tables, `tidal tables create` makes one, and `tidal backup restore` brings a lost one back"},
		{"node not found", fmt.Errorf("w: %w", &api.Error{Code: api.CodeNodeNotFound, Hint: "GET /v1/nodes"}), ExitFailed, "`tidal node list` lists the nodes"},
		{"node not found, and why", WithHint(&api.Error{Code: api.CodeNodeNotFound}, "its nodes are a"), ExitFailed, "its nodes are a"},
		{"unreachable", fmt.Errorf("w: %w", client.ErrUnreachable), ExitUnreachable, "is a node running there, and is that its address? --endpoint and --cluster name others"},
		{"not trusted", fmt.Errorf("w: %w: %w", client.ErrUnreachable, client.ErrTLS), ExitAuth, ""},
		{"interrupted", fmt.Errorf("w: %w", context.Canceled), ExitInterrupted, ""},
		{"bad name", &pki.Error{Kind: pki.KindUsage, Hint: "p"}, ExitUsage, "p"},
		{"bad file", &pki.Error{Kind: pki.KindFiles}, ExitConfig, ""},
		{"refused", &pki.Error{Kind: pki.KindRefused}, ExitRefused, ""},
		{"locked", &pki.Error{Kind: pki.KindLocked}, ExitLocked, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := CodeOf(tt.err); got != tt.code {
				t.Errorf("code %d, want %d", got, tt.code)
			}
			if got := HintOf(tt.err); got != tt.hint {
				t.Errorf("hint %q, want %q", got, tt.hint)
			}
		})
	}
	if WithCode(ExitConfig, nil) != nil || WithHint(nil, "h") != nil {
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
