package compose

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// originOf identifies the place from which a project is run: its directory, and the name of its first file.
func originOf(p *project.Project) string {
	return filepath.Join(p.WorkingDir, filepath.Base(p.ComposeFiles[0]))
}

// checkOrigin fails if p may have the name of the cluster's project by accident, as shop/docker and blog/docker do.
// A command would then replace the other app's services, and mount or delete its volumes.
func (t *target) checkOrigin(p *project.Project) error {
	origins := sets.New[string]()
	for _, o := range t.owned {
		if origin := o.GetAnnotations()[originAnnotation]; origin != "" {
			origins.Insert(origin)
		}
	}
	if origins.Len() == 0 || origins.Has(originOf(p)) || !t.hasDefaultName(p) {
		return nil
	}
	return fmt.Errorf(`project %s was started from another file, %q: add "-p %[1]s" if this is the same app, or set another "name" in this file`, p.Name, sets.List(origins)[0])
}

// hasDefaultName reports whether p has its directory's name because the user has chosen none.
func (o *options) hasDefaultName(p *project.Project) bool {
	namedInFile := slices.ContainsFunc(p.Keys, func(k project.Key) bool { return slices.Equal(k, project.Key{"name"}) })
	return !namedInFile && o.requestedName() == "" && p.Name == loader.NormalizeProjectName(filepath.Base(p.WorkingDir))
}

// requestedName returns the project name from the command line or the environment, or "".
func (o *options) requestedName() string {
	return cmp.Or(o.project.Name, os.Getenv(consts.ComposeProjectName))
}
