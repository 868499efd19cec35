"""What the suites share: servers, load, reports and charts."""
