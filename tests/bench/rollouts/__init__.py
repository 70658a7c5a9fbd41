"""The benchmark of sites: booted hosts, their workload, the tools that change them, and the cases."""
