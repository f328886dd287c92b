package hostsoftware

// addChains creates or flushes chains in an iptables table, and appends rules. Each rule begins with its chain.
func (f family) addChains(table string, chains []string, rules ...string) {
	script := []string{`${ip}tables-restore --noflush <<END`, "*" + table}
	for _, chain := range chains {
		script = append(script, ":"+chain+" -")
	}
	for _, rule := range rules {
		script = append(script, "-A "+rule)
	}
	f.sh(append(script, "COMMIT", "END")...)
}

// insert puts each rule first in its chain, unless it exists.
func (f family) insert(table string, rules ...string) {
	for _, rule := range rules {
		f.sh("iptables -t " + table + " -C " + rule + " 2>/dev/null || iptables -t " + table + " -I " + rule)
	}
}

// removeIPTables deletes the rules and chains that contain a word, in either case. It then deletes a table that
// has no rules left but the agent's allow rules.
func (f family) removeIPTables(word string, tables ...string) {
	for _, table := range tables {
		f.sh("word="+word+" table="+table,
			`all=$(iptables -t $table -S)`,
			`matching() { printf '%s\n' "$all" | grep -i -- "^$1 .*$word" | sed "s/^$1/$2/"; }`,
			`{ echo "*$table"; matching -A -D; matching -N -X; echo COMMIT; } | ${ip}tables-restore --noflush`,
			`iptables -t $table -S | grep -qiv -e '^-P' -e troupe || nft "add table $ip $table; delete table $ip $table"`)
	}
}
