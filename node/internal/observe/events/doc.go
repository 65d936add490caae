// Package events publishes a node's events to its log, its metrics and the subscribers of GET /cluster/events.
package events
