// Command pause holds the namespaces of a pod, in a test cluster that has no registry to pull from.
package main
