package certs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"tidal/node/kit/shelltext"
	"tidal/roll/certs/authority"
)

// podAddress extracts the StatefulSet and the namespace from a pod's URL. For
// https://tidal-0.tidal-peers.prod.svc:8433, they are tidal and prod.
var podAddress = regexp.MustCompile(`//([a-z0-9-]+)-\d+\.[a-z0-9-]+\.([a-z0-9-]+)\.svc[.:]`)

func (s *standing) runsOnKubernetes() bool {
	isPod := func(m *authority.Member) bool {
		return strings.Contains(m.Address, ".svc.") || strings.Contains(m.Address, ".svc:")
	}
	return s.target.KubeContext != "" || slices.ContainsFunc(s.Members, isPod)
}

// noteSecret prints the command that updates the pods' Secret with the directory's files. The
// command names the kubectl context if it is known, because kubectl's current context may belong to
// another Kubernetes cluster.
func (s *standing) noteSecret() {
	secret := "SECRET"
	namespace := "NAMESPACE"
	for _, m := range s.Members {
		if parts := podAddress.FindStringSubmatch(m.Address); parts != nil {
			secret = parts[1] + "-tls" // `certs gen` proposes this name.
			namespace = parts[2]
		}
	}
	kubectl := "kubectl"
	if s.target.KubeContext != "" {
		kubectl += " --context " + shelltext.Quote(s.target.KubeContext)
	}
	s.next("update the Secret of the pods, with your own name for it if that differs",
		fmt.Sprintf("tidal certs export k8s %s --dir %s --namespace %s | %s apply -f -", secret, shelltext.Quote(s.Dir), namespace, kubectl))
}
