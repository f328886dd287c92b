// Package checkreport defines the input and the result of "troupe check". The CLI reads the manifests
// and writes a [Request] to the standard input of trouped, which prints a [Report].
package checkreport

import (
	"encoding/json"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Command is the first argument of trouped for a check. The agent's flags can follow.
const Command = "check"

// Request holds the objects to check.
type Request struct {
	Namespace string     `json:"namespace"` // for objects that name none
	Documents []Document `json:"documents"`

	SkipUnknown bool `json:"skipUnknown,omitempty"` // kinds without a CRD are not rejected
	ServerSide  bool `json:"serverSide,omitempty"`  // as in "troupe apply --server-side"
}

// Document is one object of a manifest.
type Document struct {
	Source string          `json:"source"` // the file
	Object json.RawMessage `json:"object"`
}

// Report has one item for each document, in the same order. It is also the output of "troupe check -o json".
type Report struct {
	Items []Item   `json:"items"`
	Notes []string `json:"notes"` // what the check assumed or left out

	Storage []Storage `json:"storage,omitempty"`
}

// Storage is the sum of the PVCs that need a new volume of one StorageClass.
type Storage struct {
	Class    string            `json:"class"`
	Claims   int               `json:"claims"`
	Requests resource.Quantity `json:"requests"`
	Reserved resource.Quantity `json:"reserved"` // the part for built-in volumes that are not thin
}

// Result is the outcome for one object.
type Result string

// The results.
const (
	Accepted Result = "accepted"
	Warned   Result = "warned" // accepted with warnings
	Rejected Result = "rejected"
	Skipped  Result = "skipped" // another object of the input creates it, or --skip-unknown applies
)

// Item has the findings about one object or file.
type Item struct {
	Source     string   `json:"source,omitempty"`
	APIVersion string   `json:"apiVersion,omitempty"`
	Kind       string   `json:"kind,omitempty"`
	Namespace  string   `json:"namespace,omitempty"`
	Name       string   `json:"name,omitempty"`
	Result     Result   `json:"result"`
	Errors     []string `json:"errors,omitempty"`
	Warnings   []string `json:"warnings,omitempty"`
	Addon      string   `json:"addon,omitempty"` // set if the input lacks the kind's CRD
}

// Count returns the number of items with a result.
func (r *Report) Count(result Result) (n int) {
	for _, item := range r.Items {
		if item.Result == result {
			n++
		}
	}
	return n
}
