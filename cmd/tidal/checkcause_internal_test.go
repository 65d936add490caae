//go:build unix

package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/config"
)

// refusingProgram is a binary whose check fails.
type refusingProgram struct {
	node.Program

	err error
}

func (p refusingProgram) Check(context.Context, string) (api.Program, error) {
	return api.Program{}, p.err
}

func TestNodeSendsTheCauseOfAFailedCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		admin := s.connect("admin")
		refused := errors.New("exit status 3")
		for _, tc := range []struct {
			file  string
			check error
			want  api.Cause
		}{
			{"[node", refused, api.CauseCannotStart},
			{"node.rack = 1", refused, api.CauseUnknownKey},
			{"node.rack = 1", context.DeadlineExceeded, api.CauseCheckTimeout},
			{"node.id = 'z'", nil, api.CauseConfigMismatch},
		} {
			m := s.machines["a"]
			m.powerOff()
			m.options.Program = refusingProgram{err: tc.check}
			m.options.NextConfig = func() (config.Config, error) {
				next := m.options.Config
				if problems := config.Decode([]byte(tc.file), &next, func([]string) string { return "" }); len(problems) > 0 {
					return next, problems[0]
				}
				return next, nil
			}
			s.boot("a")
			s.do("wait ready")
			_, err := admin.CheckProgram(t.Context(), s.members["a"], "")
			if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Cause != tc.want {
				t.Errorf("with the file %q, the node answers %#v, want the cause %s", tc.file, err, tc.want)
			}
		}
	})
}
