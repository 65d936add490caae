package kube

import (
	"regexp"
)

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
