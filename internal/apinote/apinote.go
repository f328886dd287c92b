// Package apinote defines notes: remarks on a successful API request, which troupe prints.
package apinote

// Code marks a Warning header as a note. Kubernetes' clients act only on the code 299, so a note never fails a
// command that runs with --warnings-as-errors.
const Code = 199
