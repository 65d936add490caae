// Package handover reads what a roll's journal says about the handover of a leader of another system.
package handover
