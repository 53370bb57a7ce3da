"""Tests of jobs whose processes, disks, networks or programs fail, on real clusters."""
