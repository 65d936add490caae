// Package requests counts a node's row requests on every protocol, across a restart. A roll proves by these counts that
// none was refused.
package requests
