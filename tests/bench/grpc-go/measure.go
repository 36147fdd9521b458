package main

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The unit of CPU time in /proc/PID/stat.
const ticksPerSecond = 100

type latencies []time.Duration

func (l latencies) report() report {
	figures := report{}
	if len(l) == 0 {
		return figures
	}
	slices.Sort(l)
	for name, perMille := range map[string]int{"p50_us": 500, "p99_us": 990, "max_us": 1000} {
		figures[name] = l[(len(l)-1)*perMille/1000].Microseconds()
	}
	return figures
}

// cpuSeconds is the user and system time of these processes. One that is gone counts as 0.
func cpuSeconds(pids ...string) float64 {
	ticks := 0
	for _, pid := range pids {
		stat, err := os.ReadFile("/proc/" + pid + "/stat")
		if err != nil {
			continue
		}
		// The two times are the 12th and 13th field after the name, which is in parentheses.
		afterName := string(stat[strings.LastIndexByte(string(stat), ')')+1:])
		for _, field := range strings.Fields(afterName)[11:13] {
			count, _ := strconv.Atoi(field)
			ticks += count
		}
	}
	return float64(ticks) / ticksPerSecond
}

// stretch starts a measurement. The function that it returns ends it.
func stretch(pids []string) func() report {
	begin, server, own := time.Now(), cpuSeconds(pids...), cpuSeconds("self")
	return func() report {
		elapsed := time.Since(begin).Seconds()
		return report{"seconds": elapsed, "server_cores": (cpuSeconds(pids...) - server) / elapsed, "load_cpu_s": cpuSeconds("self") - own}
	}
}
