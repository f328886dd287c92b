package troupev1

import (
	"slices"
	"strconv"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Notifiers is the resource in the keys of [Notifier] objects.
const Notifiers = "notifiers." + Group

// Notifier stores the delivery state of the notification destination with the same name (api/notify).
type Notifier = Object[NotifierSpec]

// NotifierSpec records which notifications a destination has received, and which are pending.
type NotifierSpec struct {
	Destination  string     `json:"destinationUID" doc:"The UID of the destination's Secret."`
	Incidents    []Incident `json:"incidents,omitempty" doc:"The problems that are open, or whose recovery is not yet delivered."`
	Delivered    int64      `json:"delivered,omitempty" doc:"When the last message was delivered, in seconds since the Unix epoch."`
	Error        string     `json:"error,omitempty" doc:"Why the last attempt failed. Empty after a success."`
	FailingSince int64      `json:"failingSince,omitempty" doc:"When the consecutive failures began, in seconds since the Unix epoch."`
	RetryAfter   int64      `json:"retryAfter,omitempty" doc:"The end of the pause that the destination requested, in seconds since the Unix epoch."`
	Test         string     `json:"test,omitempty" doc:"The ID of the last completed test."`
	TestError    string     `json:"testError,omitempty" doc:"Why that test failed."`
}

// Incident is one occurrence of a problem.
type Incident struct {
	Problem       string      `json:"problem" doc:"The ID of the problem."`
	Object        Reference   `json:"object" doc:"The object to repair."`
	Severity      string      `json:"severity" doc:"The highest severity so far: warning or error."`
	Code          string      `json:"code,omitempty" doc:"The code of the root cause."`
	Text          string      `json:"text" doc:"The explanation."`
	NextStep      string      `json:"nextStep,omitempty" doc:"What to do about the problem."`
	Affected      []Reference `json:"affected,omitempty" doc:"The first of the other objects that the problem affects."`
	AffectedCount int64       `json:"affectedCount,omitempty" doc:"The number of affected objects."`
	Since         int64       `json:"since" doc:"When the problem was first seen, in seconds since the Unix epoch."`
	Reported      string      `json:"reported,omitempty" doc:"The severity in the last delivered message."`
	Resolved      int64       `json:"resolved,omitempty" doc:"When the problem ended, in seconds since the Unix epoch."`
	Deleted       bool        `json:"deleted,omitempty" doc:"The problem ended because the object was deleted."`
}

// Reference identifies an object.
type Reference struct {
	Resource  string `json:"resource,omitempty" doc:"The resource and its group, such as deployments.apps. Empty for the cluster as a whole."`
	Namespace string `json:"namespace,omitempty" doc:"The object's namespace."`
	Name      string `json:"name" doc:"The object's name."`
}

// DeepCopy implements [Spec].
func (s NotifierSpec) DeepCopy() NotifierSpec {
	s.Incidents = slices.Clone(s.Incidents)
	for i := range s.Incidents {
		s.Incidents[i].Affected = slices.Clone(s.Incidents[i].Affected)
	}
	return s
}

// Validate implements [Spec].
func (s NotifierSpec) Validate(path *field.Path) (errs field.ErrorList) {
	if s.Destination == "" {
		errs = append(errs, field.Required(path.Child("destinationUID"), ""))
	}
	return errs
}

// Columns implements [Spec].
func (s NotifierSpec) Columns() []Column {
	return []Column{{"Incidents", strconv.Itoa(len(s.Incidents))}, {"Error", s.Error}}
}
