// Package kube reaches and replaces the pods of a cluster that runs on Kubernetes.
//
// A node is mapped to its pod by its advertised host, POD.SERVICE.NAMESPACE.svc. Inside a pod the
// package calls the API server with the service account. Elsewhere it runs kubectl, which brings the
// user's contexts and credential plugins.
//
// This package is meant for the tidal command. Its exported API keeps working, but is not extended
// for other programs.
package kube
