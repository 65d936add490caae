package kube

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"tidal/roll/remote"
)

// callLimit bounds one call of the API server.
const callLimit = 20 * time.Second

// noPreferences is an environment setting that makes kubectl ignore the user's kuberc file. If that
// file turns on `interactive`, `kubectl delete` asks for confirmation. Without stdin it then
// deletes nothing, but exits with 0.
const noPreferences = "KUBERC=off"

// kubectl calls the API server by running the kubectl program.
type kubectl struct {
	context atomic.Pointer[string] // nil until the first command
}

// command returns the kubectl command line that applies verb to o. If no context was chosen, the
// first call looks up kubectl's current one. All later commands use the same context, even if the
// user switches to another during a roll.
func (k *kubectl) command(ctx context.Context, verb string, o object, args ...string) ([]string, error) {
	if k.context.Load() == nil {
		out, err := remote.Process{
			Argv:  []string{"kubectl", "config", "current-context"},
			Env:   []string{noPreferences},
			Limit: callLimit,
		}.Run(ctx)
		if err != nil {
			return nil, fmt.Errorf("find the Kubernetes cluster of %s: %w", o, err)
		}
		k.context.CompareAndSwap(nil, new(strings.TrimSpace(out)))
	}
	return append([]string{"kubectl", "--context=" + *k.context.Load(), "--namespace=" + o.namespace, verb, o.String()}, args...), nil
}

func (k *kubectl) run(ctx context.Context, verb string, o object, args ...string) ([]byte, error) {
	argv, err := k.command(ctx, verb, o, args...)
	if err != nil {
		return nil, err
	}
	out, err := remote.Process{Argv: argv, Env: []string{noPreferences}, Limit: callLimit}.Run(ctx)
	return []byte(out), err
}

func (k *kubectl) get(ctx context.Context, o object) ([]byte, error) {
	return k.run(ctx, "get", o, "--output=json")
}

func (k *kubectl) mayDelete(ctx context.Context, o object) error {
	_, err := k.run(ctx, "delete", o, "--dry-run=server")
	return err
}

func (k *kubectl) delete(ctx context.Context, o object) error {
	_, err := k.run(ctx, "delete", o, "--wait=false")
	return err
}

// object is a pod or a Service.
type object struct {
	kind, namespace, name string
}

const (
	kindPod     = "pod"
	kindService = "service"
)

// String returns the object as kubectl names it.
func (o object) String() string { return o.kind + "/" + o.name }

// objectOf returns the pod or Service that host names in Kubernetes's DNS, or false if it names
// neither. The pattern is strict, so that no name in the result can be taken for a kubectl flag or
// a path.
func objectOf(host string) (object, bool) {
	const label = `([a-z0-9][a-z0-9-]*)\.`
	m := regexp.MustCompile(`^(?:` + label + `)?` + label + label + `svc(?:\.|$)`).FindStringSubmatch(host)
	switch {
	case m == nil:
		return object{}, false
	case m[1] == "":
		return object{kindService, m[3], m[2]}, true
	}
	return object{kindPod, m[3], m[1]}, true
}
