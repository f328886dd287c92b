package teardown

// IncludeVanished prepares the purge of an agent whose data directory has vanished. It takes the agent's settings from
// the host's record, so that the purge finds its containers and images.
func (a *Agent) IncludeVanished() (err error) {
	settings, vanished := a.Dirs.Vanished()
	if !vanished {
		return nil
	}
	a.Settings, a.CameUp = settings, true
	if err := a.checkDirsMatch(); err != nil {
		return err
	}
	a.Here, err = inNetworkOf(a.Settings)
	return err
}
