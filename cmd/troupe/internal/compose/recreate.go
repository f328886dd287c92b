package compose

import (
	"crypto/rand"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// recreatedAnnotation of a pod template gets a new value from each --force-recreate. Other runs keep the value.
const recreatedAnnotation = "compose.troupe.sh/recreated"

// planRecreation sets [recreatedAnnotation]. As in Docker, --force-recreate spares the dependencies of named services.
func (u *up) planRecreation(named []string) error {
	recreated := sets.New[string]()
	restartsWith := func(d convert.Dependency) bool { return d.Restart && recreated.Has(d.Service) }
	for _, s := range u.plan.Services {
		live := u.existing[keyOf(s.Workload)]
		if live == nil {
			continue
		}
		stamp := templateOf(live).Annotations[recreatedAnnotation]
		isNamed := len(named) == 0 || slices.Contains(named, s.Name)
		isForced := u.forceRecreate && isNamed || u.stopsForFill(live)
		if isForced || slices.ContainsFunc(s.DependsOn, restartsWith) {
			recreated.Insert(s.Name)
			stamp = rand.Text()
		}
		if stamp == "" {
			continue
		}
		if err := setPodAnnotation(s.Workload, recreatedAnnotation, stamp); err != nil {
			return err
		}
	}
	return nil
}
