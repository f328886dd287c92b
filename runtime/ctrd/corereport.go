package ctrd

// ExclusiveCPUs returns the CPUs that a sandbox has for itself.
func (r *Runtime) ExclusiveCPUs(sandbox string) ([]int, error) {
	return r.sandboxes.ExclusiveCPUs(sandbox)
}

// AssignableCPUs returns the CPUs that can be exclusive; none unless exclusive cores are enabled.
func (r *Runtime) AssignableCPUs() ([]int, error) { return r.sandboxes.AssignableCPUs() }
