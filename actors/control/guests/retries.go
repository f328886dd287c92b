package guests

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	utilerrors "k8s.io/apimachinery/pkg/util/errors"
)

// routineErrors matches the errors that controllers meet in a healthy cluster. It matches text,
// because many controllers format an error with %v before they log it.
var routineErrors = sync.OnceValue(func() *regexp.Regexp {
	// "persistentvolume" is singular because that error comes from a lister, not from the API server.
	resources := []string{"pods", "namespaces", `controllerrevisions\.apps`, "persistentvolume"}
	for _, g := range All {
		for _, kind := range g.Kinds {
			resources = append(resources, regexp.QuoteMeta(kind))
		}
	}
	slices.Sort(resources)
	return regexp.MustCompile(strings.Join([]string{
		`is not as new as written version`, // the informer has not yet seen the controller's own write
		`Operation cannot be fulfilled on \S+ "[^"]*": (the object has been modified|StorageError: invalid object)`, // a concurrent write
		`(^|[ \[])(` + strings.Join(slices.Compact(resources), "|") + `) "[^"]*" not found`,                         // a concurrent deletion
		`because it is being terminated`, // the object's namespace is being deleted
		`the controller that sent this request has stopped`,
	}, "|"))
})

// IsRoutine reports whether an error that a guest logs is an ordinary race with another writer.
// The controller retries or drops the work by itself, and an operator has nothing to do.
// An aggregate is routine only if all of its errors are.
func IsRoutine(err error) bool {
	if all, ok := errors.AsType[utilerrors.Aggregate](err); ok {
		return !slices.ContainsFunc(all.Errors(), func(err error) bool { return !IsRoutine(err) })
	}
	return routineErrors().MatchString(fmt.Sprint(err))
}

// IsRoutineMessage is [IsRoutine] for a race that a guest logs without its error. The StatefulSet
// controller does that when a set is deleted while its status is being written.
func IsRoutineMessage(message string) bool {
	return message == "Error getting updated StatefulSet from lister"
}
