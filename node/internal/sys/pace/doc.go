// Package pace keeps work from crowding out a node's other work. Limiter slows bulk copies while clients wait longer
// than before, and Turnstile admits requests at the rate that the processors can take. Writers tells when a write
// should wait for others, with which it can share its replication.
package pace
