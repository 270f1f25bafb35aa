//! The HTML elements in Chromium, with Turbo and htmx, and the recipes for Django and Rails.

mod access;
mod app;
mod django;
mod libraries;
mod outages;
mod presence;
mod rails;
